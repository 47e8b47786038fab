package networkkind

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxForwardedPorts limits the ports of an address, because OVN has rules for each.
const maxForwardedPorts = 2048

// ForwardedPorts returns the ports of each forward block of a valid spec.
func ForwardedPorts(f *berthv1.FloatingIP) (all []tenantnet.Ports) {
	for _, forward := range f.GetForwards() {
		p, _ := tenantnet.ParsePorts(forward.GetPort())
		all = append(all, p)
	}
	return all
}

// SharedPorts returns ports of f that another floating IP forwards too, if both use a router's address of the
// same family.
func SharedPorts(f, other *berthv1.FloatingIP) (tenantnet.Ports, bool) {
	if f.GetUseRouterAddress() && other.GetUseRouterAddress() && f.GetIpv6() == other.GetIpv6() {
		taken := ForwardedPorts(other)
		for _, p := range ForwardedPorts(f) {
			if slices.ContainsFunc(taken, p.Overlaps) {
				return p, true
			}
		}
	}
	return tenantnet.Ports{}, false
}

func countPorts(f *berthv1.FloatingIP) (count int) {
	for _, p := range ForwardedPorts(f) {
		count += p.Count()
	}
	return count
}

func checkForwards(f *berthv1.FloatingIP) error {
	all, count := ForwardedPorts(f), countPorts(f)
	for i, p := range all {
		at, forward := fmt.Sprintf("forwards[%d]", i), f.GetForwards()[i]
		switch {
		case p.First == 0:
			return resource.Invalid(at+".port", "invalid port %.80q", forward.GetPort()).WithRemedy(`use a port or a range with its protocol, such as "2222/tcp" or "60000-60100/udp"`)
		case slices.ContainsFunc(all[:i], p.Overlaps):
			return resource.Invalid(at+".port", "a port of %s is forwarded twice", p)
		case int(forward.GetTo())+p.Count()-1 > math.MaxUint16:
			return resource.Invalid(at+".to", "%d ports from %d would end above 65535", p.Count(), forward.GetTo())
		case p.Count() > 1 && strings.HasPrefix(forward.GetTarget(), tenantnet.ServiceTarget):
			return resource.Invalid(at+".target", "a service has one port, so it cannot receive the range %s", p).WithRemedy("use an instance or an address")
		}
	}
	switch {
	case count > maxForwardedPorts:
		return resource.Invalid("forwards", "%d ports are forwarded; the limit is %d", count, maxForwardedPorts).WithRemedy("set target instead, and select the ports in a security group")
	case !f.GetUseRouterAddress():
	case f.GetAddress() != "":
		return resource.Invalid("address", "use_router_address excludes address").WithRemedy("set external_addresses in the router or the network")
	case count == 0:
		return resource.Invalid("forwards", "use_router_address needs forward blocks, because the router uses the other ports")
	case f.GetNetwork() == "":
		return resource.Invalid("network", "use_router_address needs network, which selects the router")
	}
	return nil
}

func admitForwards(a resource.Admission, f *berthv1.FloatingIP) error {
	if f.GetUseRouterAddress() {
		networks := []string{f.GetNetwork()}
		for r := range a.Others(Router.Name, Network.Ref(a.Ref.GetNamespace(), f.GetNetwork())) {
			networks = Router.Spec(r).GetNetworks()
		}
		count := countPorts(f)
		for _, name := range networks {
			for r := range a.Others(FloatingIP.Name, Network.Ref(a.Ref.GetNamespace(), name)) {
				other := FloatingIP.Spec(r)
				if r.GetDeleteTime() != nil || !other.GetUseRouterAddress() || other.GetIpv6() != f.GetIpv6() {
					continue
				}
				if count += countPorts(other); count > maxForwardedPorts {
					return resource.Conflict("forwards", "the router's address would forward more than %d ports", maxForwardedPorts).WithRemedy("remove use_router_address")
				}
				if p, ok := SharedPorts(f, other); ok {
					return resource.Conflict("forwards", "%s already forwards a port of %s on the router's address", a.Describe(r), p).WithRemedy("choose another port")
				}
			}
		}
	}
	if slices.ContainsFunc(ForwardedPorts(f), func(p tenantnet.Ports) bool { return p.Count() > 1 }) {
		return a.NeedsLevel(4, "forwards", "forwarding a range of ports")
	}
	return nil
}
