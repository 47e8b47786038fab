package conductor

import (
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/agent/internal/metal/order"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// convertInventory converts a ramdisk's hardware report to a MachineInventory. It omits removable
// disks, so that no operation can select them.
func convertInventory(hello *order.Hello, result order.Result) *berthv1.MachineInventory {
	inv := &berthv1.MachineInventory{
		Arch: printable(hello.Arch), Firmware: printable(hello.Firmware), Hardware: hello.Hardware, Attributes: hello.Attributes,
		Vendor: printable(hello.Attributes[inventory.AttrMachineVendor]), Product: printable(hello.Attributes[inventory.AttrMachineProduct]),
		Serial: printable(hello.System.Serial), SystemUuid: printable(hello.System.UUID), Time: timestamppb.Now(),
	}
	disks := result.Disks
	if disks == nil { // an older ramdisk
		disks = hello.Disks
	}
	for _, d := range disks {
		if !d.Removable {
			inv.Disks = append(inv.Disks, &berthv1.MachineDisk{
				Name: printable(d.Name), Model: printable(d.Model), Type: printable(d.Type), Blank: d.Blank,
				Serial: d.Serial, Wwn: d.WWN, Path: d.Path, SizeBytes: uint64(max(d.Size, 0)),
			})
		}
	}
	neighbors := slices.Concat(result.Neighbors, hello.Neighbors)
	for _, n := range hello.Hardware.GetNics() {
		nic := &berthv1.MachineNic{
			Name: n.GetName(), Mac: n.GetMac(), SpeedMbit: n.GetSpeedMbit(), Link: n.GetUp(), Driver: n.GetDriver(), PciAddress: n.GetPciAddress(),
		}
		if i := slices.IndexFunc(neighbors, func(peer order.Neighbor) bool { return peer.MAC == nic.Mac }); i >= 0 {
			peer := neighbors[i]
			nic.Neighbor = &berthv1.LldpNeighbor{
				ChassisId: printable(peer.ChassisID), SystemName: printable(peer.SystemName),
				PortId: printable(peer.PortID), PortDescription: printable(peer.PortDescription), Vlan: uint32(peer.VLAN),
			}
		}
		inv.Nics = append(inv.Nics, nic)
	}
	return inv
}
