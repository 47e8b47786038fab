package ramdisk

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/berthd/berth/agent/internal/core/inventory"
	"github.com/berthd/berth/agent/internal/device/pci"
	"github.com/berthd/berth/agent/internal/device/pcibus"
	"github.com/berthd/berth/agent/internal/metal/disk"
	"github.com/berthd/berth/agent/internal/metal/order"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ramdiskAttributes describe the ramdisk rather than the machine, so inspect omits them.
var ramdiskAttributes = []string{
	inventory.AttrCgroup, inventory.AttrCgroupUsable, inventory.AttrDiskTotal, inventory.AttrKernelName, inventory.AttrKernelVersion,
	inventory.AttrOSID, inventory.AttrOSName, inventory.AttrOSVersion,
}

// inspect describes the machine whose sysfs, procfs and devices are below root.
func inspect(ctx context.Context, root string, params order.Boot, neighbors []order.Neighbor) *order.Hello {
	reading := inventory.New(root, root).Read(ctx)
	for _, name := range ramdiskAttributes {
		delete(reading.Attributes, name)
	}
	reading.Hardware.DiskMib = 0
	reading.Hardware.Devices = accelerators(root, reading.Hardware)
	dmi := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(root, "sys/class/dmi/id", name))
		return strings.ToValidUTF8(strings.TrimSpace(string(data)), "?")
	}
	h := &order.Hello{
		Version: order.Version, BootID: params.ID, Arch: runtime.GOARCH, Firmware: "bios",
		System:     order.System{UUID: strings.ToLower(dmi("product_uuid")), Serial: dmi("product_serial"), MAC: params.MAC},
		Attributes: reading.Attributes, Hardware: reading.Hardware, Neighbors: neighbors,
	}
	if _, err := os.Stat(filepath.Join(root, "sys/firmware/efi")); err == nil {
		h.Firmware = "uefi"
	}
	h.Disks = describeDisks(disk.Scan(root))
	return h
}

// accelerators lists GPUs and accelerators. They count as healthy although the ramdisk has no
// drivers for them.
func accelerators(root string, hardware *berthv1.Hardware) []*berthv1.Device {
	var list []*berthv1.Device
	found, _ := pci.Provider{Bus: pcibus.Bus{Root: root}}.Discover(hardware)
	for _, d := range found {
		if d.Optional {
			continue
		}
		d.Healthy, d.HealthReason = true, ""
		list = append(list, d.Device)
	}
	return list
}
