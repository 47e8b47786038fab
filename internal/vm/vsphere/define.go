package vsphere

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/berthd/berth/internal/vm/vmdef"
)

// define converts a VM's properties.
func define(name string, source *mo.VirtualMachine, all inventory) *vmdef.VM {
	vm, config := &vmdef.VM{Name: name}, source.Config
	if config == nil {
		vm.Refusef("the VM is inaccessible")
		return vm
	}
	vm.CPUs, vm.MemoryMiB = uint32(config.Hardware.NumCPU), uint64(config.Hardware.MemoryMB)
	vm.SetGuest(config.GuestId)
	vm.SetVMwareUUID(config.Uuid, config.Version)
	boot := config.BootOptions
	if boot == nil {
		boot = &types.VirtualMachineBootOptions{}
	}
	vm.SetVMwareFirmware(config.Firmware, boot.EfiSecureBootEnabled != nil && *boot.EfiSecureBootEnabled)
	devices, labels := object.VirtualDeviceList(slices.Clone(config.Hardware.Device)), map[int32]string{}
	slices.SortStableFunc(devices, func(a, b types.BaseVirtualDevice) int {
		return int(a.GetVirtualDevice().Key - b.GetVirtualDevice().Key)
	})
	for _, device := range devices {
		labels[device.GetVirtualDevice().Key] = addDevice(vm, source, devices, device, all)
	}
	var order []string
	for _, b := range boot.BootOrder {
		switch b := b.(type) {
		case *types.VirtualMachineBootOptionsBootableDiskDevice:
			order = append(order, labels[b.DeviceKey])
		case *types.VirtualMachineBootOptionsBootableEthernetDevice:
			order = append(order, labels[b.DeviceKey])
		}
	}
	vm.SetBootOrder(order)
	checkState(vm, source)
	if err := vm.Finish(); err != nil {
		vm.Refusef("%s", err)
	}
	return vm
}

func checkState(vm *vmdef.VM, source *mo.VirtualMachine) {
	if source.Snapshot != nil {
		vm.NoteSnapshots()
	}
	if source.Config.KeyId != nil {
		vm.Refusef("vSphere cannot export an encrypted VM, such as one with a TPM; remove the TPM and the encryption from a clone, and import that")
	}
	switch state := source.Runtime.PowerState; {
	case state == types.VirtualMachinePowerStateSuspended:
		vm.Refusef("the VM is suspended; resume it, and shut it down")
	case state == types.VirtualMachinePowerStatePoweredOn && (source.Guest == nil || source.Guest.ToolsRunningStatus != string(types.VirtualMachineToolsRunningStatusGuestToolsRunning)):
		vm.Refusef("the VM is running without VMware Tools, so only its own console can shut it down")
	}
}

// addDevice adds a device, and returns its label if it is a disk or a NIC.
func addDevice(vm *vmdef.VM, source *mo.VirtualMachine, devices object.VirtualDeviceList, device types.BaseVirtualDevice, all inventory) string {
	name := devices.Name(device)
	if info := device.GetVirtualDevice().DeviceInfo; info != nil {
		name = info.GetDescription().Label
	}
	switch d := device.(type) {
	case *types.VirtualDisk:
		return addDisk(vm, devices, d)
	case *types.VirtualSriovEthernetCard, *types.VirtualPCIPassthrough, *types.VirtualSCSIPassthrough, *types.VirtualUSB:
		vm.Omit("passthrough device", name)
	case types.BaseVirtualEthernetCard:
		n := nicOf(d, source.Guest, all)
		n.Label = fmt.Sprintf("ethernet%d", len(vm.NICs))
		vm.AddNIC(n)
		return n.Label
	case *types.VirtualTPM:
		vm.TPM = true
	case *types.VirtualCdrom:
		if iso, ok := d.Backing.(*types.VirtualCdromIsoBackingInfo); ok {
			vm.Omit("CD-ROM image", iso.FileName)
		}
	case *types.VirtualSerialPort, *types.VirtualParallelPort, *types.VirtualNVDIMM, types.BaseVirtualSoundCard:
		vm.Omit("device", name)
	}
	return ""
}

func typeName(device any) string { return reflect.TypeOf(device).Elem().Name() }

// slot is the place of a disk.
type slot struct {
	// kind is as for vmdef.ControllerRank, model as vmdef.Disk.Controller, and typeName is the controller's type in the API.
	kind, model, typeName string
	bus, unit             int
}

func (s slot) label() string { return fmt.Sprintf("%s%d:%d", s.kind, s.bus, s.unit) }

func slotOf(devices object.VirtualDeviceList, disk *types.VirtualDisk) slot {
	s := slot{kind: "sata", model: "sata"}
	if disk.UnitNumber != nil {
		s.unit = int(*disk.UnitNumber)
	}
	device := devices.FindByKey(disk.ControllerKey)
	if c, ok := device.(types.BaseVirtualController); ok {
		s.bus, s.typeName = int(c.GetVirtualController().BusNumber), typeName(c)
	}
	switch device.(type) {
	case types.BaseVirtualSCSIController:
		s.kind, s.model = "scsi", devices.Type(device)
	case *types.VirtualIDEController:
		s.kind, s.model = "ide", "ide"
	case *types.VirtualNVMEController:
		s.kind, s.model = "nvme", "nvme"
	}
	return s
}

func addDisk(vm *vmdef.VM, devices object.VirtualDeviceList, disk *types.VirtualDisk) string {
	s := slotOf(devices, disk)
	d := &vmdef.Disk{Label: s.label(), Controller: s.model, Bytes: max(disk.CapacityInBytes, disk.CapacityInKB<<10)}
	if file, ok := disk.Backing.(types.BaseVirtualDeviceFileBackingInfo); ok {
		var path object.DatastorePath
		path.FromString(file.GetVirtualDeviceFileBackingInfo().FileName)
		d.Datastore, d.Path = path.Datastore, path.Path
	}
	switch backing := disk.Backing.(type) {
	case *types.VirtualDiskRawDiskMappingVer1BackingInfo:
		vm.Refusef("disk %s is a raw device mapping; migrate it to a virtual disk first", d.Label)
	case *types.VirtualDiskFlatVer2BackingInfo:
		if backing.Sharing == string(types.VirtualDiskSharingSharingMultiWriter) {
			vm.NoteShared(d.Label)
		}
	}
	vm.AddDisk(d, vmdef.ControllerRank(s.kind), s.bus, s.unit)
	return d.Label
}

func nicOf(device types.BaseVirtualEthernetCard, guest *types.GuestInfo, all inventory) *vmdef.NIC {
	card := device.GetVirtualEthernetCard()
	n := &vmdef.NIC{MAC: card.MacAddress, Model: strings.TrimSuffix(strings.TrimPrefix(typeName(device), "Virtual"), "Vrdma"), Disconnected: card.Connectable != nil && !card.Connectable.StartConnected}
	switch backing := card.Backing.(type) {
	case *types.VirtualEthernetCardNetworkBackingInfo:
		n.Network = backing.DeviceName
	case *types.VirtualEthernetCardOpaqueNetworkBackingInfo:
		n.Network = backing.OpaqueNetworkId
	case *types.VirtualEthernetCardDistributedVirtualPortBackingInfo:
		n.Network = backing.Port.PortgroupKey
		if group, ok := all[types.ManagedObjectReference{Type: "DistributedVirtualPortgroup", Value: n.Network}]; ok {
			n.Network = group.name
		}
	}
	if guest == nil {
		return n
	}
	for _, info := range guest.Net {
		for _, text := range info.IpAddress {
			if address, _ := netip.ParseAddr(text); info.DeviceConfigId == card.Key && address.IsGlobalUnicast() {
				n.Addresses = append(n.Addresses, address.String())
			}
		}
	}
	return n
}
