package metal

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// minDiskMiB lets a group's default disk request fit a machine with tiny or unknown disks.
const minDiskMiB = 1024

func archOf(m *berthv1.Machine) string {
	return cmp.Or(m.GetInventory().GetArch(), m.GetSpec().GetArch(), "amd64")
}

// nodeOf returns the node that represents a machine, or nil if nothing can be placed on it yet.
func nodeOf(m *berthv1.Machine) *berthv1.Node {
	if m.GetInventory() == nil && m.GetInstallation() == nil {
		return nil
	}
	n := &berthv1.Node{
		Id: m.GetId(), Name: m.GetName(), Pool: m.GetSpec().GetPool(), Arch: archOf(m), Meta: m.GetSpec().GetMeta(),
		Attributes: attributesOf(m), Hardware: hardwareOf(m.GetInventory()), FeatureLevel: berthv1.FeatureLevel(),
		// With "update", the planner applies changes that need no installation in place.
		Drivers: []*berthv1.DriverInfo{{Name: berthv1.MetalDriver, Healthy: true, Capabilities: []string{"update"}}},
	}
	if addresses := m.GetInstallation().GetAddresses(); len(addresses) > 0 && m.GetInstallation().GetAttachment() == nil {
		n.Address = addresses[0]
	}
	return n
}

// sameNode reports whether a stored node is ready and equals a derived node, ignoring server-set
// fields.
func sameNode(stored, n *berthv1.Node) bool {
	return stored.GetStatus() == berthv1.Node_ready && proto.Equal(n, &berthv1.Node{
		Id: stored.GetId(), Name: stored.GetName(), Pool: stored.GetPool(), Arch: stored.GetArch(), Meta: stored.GetMeta(), Address: stored.GetAddress(),
		Attributes: stored.GetAttributes(), Hardware: stored.GetHardware(), FeatureLevel: stored.GetFeatureLevel(), Drivers: stored.GetDrivers(),
	})
}

func hardwareOf(inventory *berthv1.MachineInventory) *berthv1.Hardware {
	if inventory == nil { // adopted without an inspection: enough for a task's default resources
		return &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1024}}, DiskMib: minDiskMiB}
	}
	hw := proto.CloneOf(inventory.GetHardware())
	for _, cell := range hw.GetCells() {
		cell.ReservedCpus, cell.ReservedMemoryMib = "", 0
	}
	for _, d := range hw.GetDevices() {
		d.Healthy, d.HealthReason = true, "" // the ramdisk has no GPU drivers, but the installed OS does
	}
	hw.DiskMib = 0
	for _, d := range inventory.GetDisks() {
		hw.Disks = append(hw.Disks, d.NodeDisk())
		hw.DiskMib += d.GetSizeBytes() >> 20
	}
	hw.DiskMib = max(hw.GetDiskMib(), minDiskMiB)
	for _, nic := range inventory.GetNics() {
		hw.Nics = append(hw.Nics, &berthv1.Nic{Name: nic.GetName(), Mac: nic.GetMac(), SpeedMbit: nic.GetSpeedMbit(), Up: nic.GetLink(),
			Driver: nic.GetDriver(), PciAddress: nic.GetPciAddress(), Cell: -1})
	}
	return hw
}

func attributesOf(m *berthv1.Machine) map[string]string {
	inventory, attributes := m.GetInventory(), map[string]string{}
	for key, value := range inventory.GetAttributes() {
		if strings.HasPrefix(key, "cpu.") || strings.HasPrefix(key, "memory.") { // the others describe the ramdisk
			attributes[key] = value
		}
	}
	var switches []string
	for _, nic := range inventory.GetNics() {
		if name := nic.GetNeighbor().GetSystemName(); name != "" {
			switches = append(switches, name)
		}
	}
	slices.Sort(switches)
	maps.Copy(attributes, map[string]string{
		berthv1.MachineAttribute: m.GetId(), berthv1.MachineOwnerAttribute: m.GetOwner().Key(),
		berthv1.MachineNetworkAttribute: networkAttribute(m.GetSpec()),
		"machine.class":                 m.GetClass(), "machine.zone": m.GetSpec().GetZone(), "node.rack": m.GetSpec().GetRack(),
		"machine.vendor": inventory.GetVendor(), "machine.product": inventory.GetProduct(), "machine.serial": inventory.GetSerial(),
		"machine.firmware": cmp.Or(m.GetSpec().GetFirmware(), inventory.GetFirmware()),
		"machine.disks":    strconv.Itoa(len(inventory.GetDisks())), "machine.switches": strings.Join(slices.Compact(switches), ","),
	})
	for i, d := range inventory.GetDisks() {
		attributes[berthv1.MachineDiskTypeAttribute(i)] = d.GetType()
	}
	// Mark only unallocated machines as unavailable. Otherwise a job update would move the
	// instance to another machine.
	if m.GetAllocId() == "" {
		attributes[berthv1.MachineUnavailableAttribute] = unavailable(m)
	}
	maps.DeleteFunc(attributes, func(_, value string) bool { return value == "" })
	return attributes
}

// unavailable returns why the machine cannot accept any allocation, even one of its owner, or ""
// if it can.
func unavailable(m *berthv1.Machine) string {
	switch {
	case m.GetQuarantine() != nil:
		return "is quarantined"
	case m.GetMaintenance() != "":
		return "is in maintenance"
	case m.GetPhase() == berthv1.Machine_rescue:
		return "is in rescue mode"
	case m.GetCleanPending():
		return "is being cleaned"
	case m.GetOperation() != nil:
		return "is busy (" + m.GetOperation().GetKind().String() + ")"
	case m.GetOwner() == nil && awaitsJob(m):
		return "runs an adopted system"
	case m.GetOwner() == nil && m.GetDirty():
		return "holds data and must be cleaned"
	}
	return ""
}

// classOf returns the machine's class, such as "amd64-64c-256g-2nvme-8gpu".
func classOf(m *berthv1.Machine) string {
	inventory := m.GetInventory()
	if class := m.GetSpec().GetClass(); class != "" || inventory == nil {
		return class
	}
	var cores int
	var mib uint64
	for _, cell := range inventory.GetHardware().GetCells() {
		cores, mib = cores+len(cell.GetCores()), mib+cell.GetMemoryMib()
	}
	counts := map[string]int{}
	for _, d := range inventory.GetDisks() {
		counts[d.GetType()]++
	}
	for _, d := range inventory.GetHardware().GetDevices() {
		counts[d.GetKind()]++
	}
	class := fmt.Sprintf("%s-%dc-%dg", inventory.GetArch(), cores, installedGiB(mib))
	for _, kind := range []string{"nvme", "ssd", "hdd", "gpu"} {
		if counts[kind] > 0 {
			class += fmt.Sprintf("-%d%s", counts[kind], kind)
		}
	}
	return class
}

// installedGiB rounds up to four significant bits, because firmware and kernel hide a share of
// the memory that varies between otherwise identical machines.
func installedGiB(mib uint64) uint64 {
	gib := (mib + 1023) >> 10
	step := uint64(1) << max(0, bits.Len64(gib)-4)
	return (gib + step - 1) / step * step
}
