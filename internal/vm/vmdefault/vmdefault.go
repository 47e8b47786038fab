// Package vmdefault knows the values that the qemu driver uses for omitted settings whose default depends on the
// host, on the VM's first boot or on other settings. The schema has the constant defaults.
package vmdefault

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxNICName is the driver's limit.
const maxNICName = 20

// NICName returns the name of the interface that the driver creates for a tenant network.
func NICName(network string) string {
	if len(network) > maxNICName {
		return fmt.Sprintf("%.11s-%.4x", network, sha256.Sum256([]byte(network)))
	}
	return network
}

// Running describes a VM apart from its config.
type Running struct {
	// Arch is that of its host.
	Arch string
	// Hardware is nil unless the host has reported it.
	Hardware  *berthv1.VMHardware
	MemoryMiB uint64
	// Networks are its tenant networks in order.
	Networks []string
}

// Restate changes the config of a running VM to state or omit each default as next does. Only the settings that give
// the VM other hardware then differ.
func (r Running) Restate(c, next *berthv1.QemuConfig) {
	arch := cmp.Or(c.GetArch(), r.Arch)
	machine, firmware, display, cdromBus := "q35", "bios", "virtio", "sata"
	if arch == "arm64" {
		machine, firmware, cdromBus = "virt", "uefi", "scsi"
		if c.GetKernel() != "" {
			firmware = "none"
		}
	}
	var hardware, ioThreads uint32
	if r.Hardware != nil {
		hardware = cmp.Or(r.Hardware.GetVersion(), berthv1.OriginalHardware)
	}
	if c.GetOs() == "windows" {
		display = "std"
	}
	if c.GetMachine() == "microvm" {
		display, cdromBus = "none", "scsi"
	} else if hardware > berthv1.OriginalHardware {
		ioThreads = 1
	}
	restate(&c.Arch, next.GetArch(), r.Arch)
	restate(&c.Machine, next.GetMachine(), machine)
	if arch == "arm64" || !bootsOwnImage(c) { // otherwise the image chooses, and only the host knows it
		restate(&c.Firmware, next.GetFirmware(), firmware)
	}
	restate(&c.Os, next.GetOs(), "linux")
	restate(&c.Display, next.GetDisplay(), display)
	restate(&c.IoThreads, next.GetIoThreads(), ioThreads)
	restate(&c.HardwareVersion, next.GetHardwareVersion(), hardware)
	restate(&c.MachineVersion, next.GetMachineVersion(), r.Hardware.MachineVersion())
	for _, disk := range c.GetDisks() {
		if i := slices.IndexFunc(next.GetDisks(), func(d *berthv1.QemuDisk) bool { return d.GetName() == disk.GetName() }); i >= 0 {
			restate(&disk.Bus, next.GetDisks()[i].GetBus(), "virtio")
		}
	}
	for _, drive := range c.GetCdroms() {
		if i := slices.IndexFunc(next.GetCdroms(), func(d *berthv1.QemuCdrom) bool { return d.GetName() == drive.GetName() }); i >= 0 {
			restate(&drive.Bus, next.GetCdroms()[i].GetBus(), cdromBus)
		}
	}
	if r.hasDefaultNICs(c) && r.hasDefaultNICs(next) {
		c.Nics = next.GetNics()
	}
	r.restateIdentity(c, next)
	r.restateLimits(c, next)
}

// bootsOwnImage reports whether the root disk is created from an image, and is not a volume.
func bootsOwnImage(c *berthv1.QemuConfig) bool {
	root := rootDisk(c)
	return root.GetVolume() == "" && cmp.Or(root.GetImage(), c.GetImage()) != ""
}

// rootDisk returns the block of the root disk, or nil.
func rootDisk(c *berthv1.QemuConfig) *berthv1.QemuDisk {
	if i := slices.IndexFunc(c.GetDisks(), func(d *berthv1.QemuDisk) bool { return d.GetName() == "root" }); i >= 0 {
		return c.GetDisks()[i]
	}
	return nil
}

// restate sets a field to next if both mean the same, given the value that an omitted field has.
func restate[T comparable](field *T, next, omitted T) {
	if cmp.Or(*field, omitted) == cmp.Or(next, omitted) {
		*field = next
	}
}

// restateLimits treats a hot-plug limit that equals the VM's size as an omitted one.
func (r Running) restateLimits(c, next *berthv1.QemuConfig) {
	if count := c.GetCpu().GetCount(); count > 0 && count == next.GetCpu().GetCount() {
		restate(&c.Cpu.Max, next.GetCpu().GetMax(), count)
	}
	if c.GetMemory().GetMaxMib() != next.GetMemory().GetMaxMib() {
		c.Memory = cmp.Or(c.GetMemory(), &berthv1.QemuMemory{})
		if restate(&c.Memory.MaxMib, next.GetMemory().GetMaxMib(), r.MemoryMiB); next.GetMemory() == nil && proto.Size(c.GetMemory()) == 0 {
			c.Memory = nil
		}
	}
}

// hasDefaultNICs reports whether a config has exactly the interfaces that the VM gets without nic blocks.
func (r Running) hasDefaultNICs(c *berthv1.QemuConfig) bool {
	return len(c.GetNics()) == 0 || slices.EqualFunc(c.GetNics(), r.Networks, func(n *berthv1.QemuNic, network string) bool {
		want := &berthv1.QemuNic{Name: NICName(network), Network: network}
		if n.GetModel() == "virtio" {
			want.Model = n.GetModel()
		}
		if n.GetLink() {
			want.Link = n.Link
		}
		return proto.Equal(n, want)
	})
}
