package jobspec

import (
	"net"
	"net/netip"
	"slices"

	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// deviceAttachment checks the fields that control how a device reaches the task.
func (c *checker) deviceAttachment(d *berthv1.DeviceAsk, path string) {
	for _, f := range []fieldFlag{{"mac", d.GetMac() != ""}, {"address", d.GetAddress() != ""}, {"rate_mbit", d.GetRateMbit() != 0}} {
		switch {
		case !f.set:
		case d.GetKind() != "vf":
			c.add(path+"."+f.field, "remove it", `%s applies only to device "vf"`, f.field)
		case d.GetCount() > 1 && f.field != "rate_mbit":
			c.add(path+"."+f.field, "use one device block per VF", "%d VFs cannot have the same %s", d.GetCount(), f.field)
		}
	}
	if mac, err := net.ParseMAC(d.GetMac()); d.GetMac() != "" && (err != nil || len(mac) != 6 || mac[0]&1 != 0 || slices.Max(mac) == 0) {
		c.add(path+".mac", `use a value such as "02:00:00:12:34:56"`, "invalid unicast MAC address %q", syntax.Clip(d.GetMac()))
	}
	if prefix, err := netip.ParsePrefix(d.GetAddress()); d.GetAddress() != "" && err != nil {
		c.add(path+".address", `use a value such as "10.20.0.15/16"`, "invalid CIDR address %q", syntax.Clip(d.GetAddress()))
	} else if ip := prefix.Addr(); ip.IsMulticast() || ip.IsUnspecified() {
		c.add(path+".address", `use a value such as "10.20.0.15/16"`, "%s is not a unicast address", ip)
	}
	if share := d.GetShareMilli(); d.GetVfio() && (d.GetKind() == "mig" || share > 0 && share < 1000) {
		c.add(path+".vfio", "request a whole device", "a share or MIG instance cannot be bound to VFIO")
	}
}

func deviceWarnings(g *berthv1.Group, where string, warn func(string, ...any)) {
	for _, t := range g.GetTasks() {
		for _, d := range t.GetResources().GetDevices() {
			if d.GetKind() == "gpu" && d.GetProfile() != "" {
				warn(`%s: whole GPUs have no profile; request MIG instances with device "mig"`, where)
			}
			switch {
			case d.GetMac() == "" && d.GetAddress() == "":
			case t.UsesVFIO():
				warn("%s: a VM's VF takes its MAC address from the nic block and its IP address from the guest", where)
			case reachableCount(g) > 1:
				warn("%s: all %d instances get the same VF mac or address", where, reachableCount(g))
			}
		}
	}
}
