package inventory

import (
	"context"
	"io/fs"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/shirou/gopsutil/v3/disk"
	"github.com/shirou/gopsutil/v3/host"
	"github.com/shirou/gopsutil/v3/mem"
	"github.com/vishvananda/netlink"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// querySystem queries the running system for data that sysfs and procfs lack.
func (i *Inventory) querySystem(ctx context.Context, r *Reading) {
	r.Arch = runtime.GOARCH
	r.Attributes[AttrCPUArch] = runtime.GOARCH
	if i.platform == nil {
		i.platform = queryPlatform(ctx, r.Attributes)
	}
	for name, value := range i.platform {
		if v := r.Attributes[name]; v == "" || name == AttrVirtualization && v == "unknown" {
			attributes(r.Attributes).setText(name, value)
		}
	}
	if cells := r.Hardware.GetCells(); len(cells) == 1 && cells[0].GetMemoryMib() == 0 {
		if vm, err := mem.VirtualMemoryWithContext(ctx); err == nil {
			cells[0].MemoryMib = vm.Total >> 20
			attributes(r.Attributes).addHardware(r.Hardware)
		}
	}
	addAddresses(r.Hardware.GetNics())
	protectAddressed(r.Hardware.GetPci())
}

// protectAddressed protects functions whose interface has an IP address. procfs shows only the
// main IPv4 routing table, which misses policy routing.
func protectAddressed(functions []*berthv1.PciFunction) {
	addrs, _ := netlink.AddrList(nil, netlink.FAMILY_V4)
	for _, a := range addrs {
		name, _, _ := strings.Cut(a.Label, ":")
		for _, f := range functions {
			if slices.Contains(f.GetInterfaces(), name) {
				f.Protected = "host uplink " + name
			}
		}
	}
}

// queryPlatform queries the properties that do not change until a reboot.
func queryPlatform(ctx context.Context, attrs map[string]string) map[string]string {
	p := map[string]string{}
	if attrs[AttrOSID] == "" || attrs[AttrOSVersion] == "" { // gopsutil may run lsb_release, which is slow
		if id, _, version, err := host.PlatformInformationWithContext(ctx); err == nil {
			p[AttrOSID], p[AttrOSVersion] = id, version
		}
	}
	if version, err := host.KernelVersionWithContext(ctx); err == nil {
		p[AttrKernelVersion] = version
	}
	if system, role, err := host.VirtualizationWithContext(ctx); err == nil && role == "guest" {
		p[AttrVirtualization] = system
	}
	return p
}

// addAddresses adds addresses in CIDR notation to NICs. A member of a bridge or bond gets the
// addresses of its master.
func addAddresses(nics []*berthv1.Nic) {
	for _, nic := range nics {
		link, err := netlink.LinkByName(nic.GetName())
		if err != nil {
			continue
		}
		links := []netlink.Link{link}
		if master, err := netlink.LinkByIndex(link.Attrs().MasterIndex); link.Attrs().MasterIndex > 0 && err == nil {
			links = append(links, master)
		}
		for _, l := range links {
			addrs, err := netlink.AddrList(l, netlink.FAMILY_ALL)
			if err != nil {
				continue
			}
			for _, a := range addrs {
				if a.IPNet != nil && !a.IP.IsLinkLocalUnicast() {
					nic.Addresses = append(nic.Addresses, a.IPNet.String())
				}
			}
		}
		slices.Sort(nic.Addresses)
	}
}

// diskSpace is the disk capacity offered to allocations: the free space plus the space that
// allocations already use. Measuring it continuously would update the node with every write. It is
// therefore measured again only when the filesystem is resized, or when the free space exceeds the
// offered capacity by more than 25%.
type diskSpace struct{ total, mib uint64 }

func (d *diskSpace) readMiB(dataDir string) uint64 {
	use, err := disk.Usage(dataDir)
	if err != nil {
		return d.mib
	}
	if use.Total != d.total || use.Free>>20 > d.mib+d.mib/4 {
		d.total = use.Total
		d.mib = (use.Free + usedBy(filepath.Join(dataDir, "allocs"))) >> 20
	}
	return d.mib
}

// usedBy adds up the sizes of the files in a directory, in bytes.
func usedBy(dir string) uint64 {
	var sum uint64
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return nil
		}
		if info, err := e.Info(); err == nil {
			sum += uint64(max(0, info.Size()))
		}
		return nil
	})
	return sum
}
