package networkkind

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// VirtualIP is the kind "virtual_ip".
var VirtualIP = &resource.Kind[*berthv1.VirtualIP]{
	Info: resource.Info{
		Name: berthv1.KindVirtualIP, Description: "A stable address on a tenant network for the service of the same name.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"virtual_ip"},
		Addressing: resource.HeldIn("addresses", "network"),
		Frontend:   &resource.Frontend{Reaches: func(i *berthv1.ServiceInstance, replica bool) bool { return !replica && i.GetNetwork() != "" }},
	},
	Example:  &berthv1.VirtualIP{Network: "shop", Ports: []string{"5432/tcp"}},
	Validate: validateVirtualIP,
	Refs:     func(v *berthv1.VirtualIP) []resource.Ref { return resource.RefsTo("network", v.GetNetwork()) },
	Columns: []resource.Column[*berthv1.VirtualIP]{
		{Title: "network", Value: (*berthv1.VirtualIP).GetNetwork},
		{Title: "ports", Value: func(v *berthv1.VirtualIP) string { return resource.Join(v.GetPorts()) }},
	},
	Details: []resource.Detail{{Title: "addresses", Field: "addresses"}},
}

// These functions read resources of other kinds, so literals would be initialization cycles.
func init() { VirtualIP.Admit, VirtualIP.AdmitStatus = admitVirtualIP, admitVirtualAddresses }

// VirtualPorts returns the ports of a valid spec.
func VirtualPorts(v *berthv1.VirtualIP) (all []tenantnet.Ports) {
	for _, text := range v.GetPorts() {
		if p, err := tenantnet.ParsePorts(text); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// FixedAddresses returns the addresses that a valid spec names.
func FixedAddresses(v *berthv1.VirtualIP) (all []netip.Addr) {
	for _, text := range v.GetAddresses() {
		if a, err := tenantnet.ParseAddress(text); err == nil {
			all = append(all, a)
		}
	}
	return all
}

func validateVirtualIP(v *berthv1.VirtualIP) error {
	checkPort := func(text string) error {
		p, err := tenantnet.ParsePorts(text)
		if err == nil && (p.First == 0 || p.First != p.Last || p.Protocol != "tcp" && p.Protocol != "udp") {
			err = errors.New(p.String() + " is not a single TCP or UDP port")
		}
		return err
	}
	return cmp.Or(
		resource.CheckNames("network", 1, v.GetNetwork()), resource.CheckList("ports", v.GetPorts(), 32, `write a port as "80/tcp" or "53/udp"`, checkPort),
		CheckOnePerFamily("addresses", v.GetAddresses()))
}

func admitVirtualIP(a resource.Admission, v *berthv1.VirtualIP) error {
	network := a.Resource(Network.Ref(a.Ref.GetNamespace(), v.GetNetwork()))
	switch {
	case !berthv1.IsDomainName(a.Ref.GetName()):
		return resource.Invalid("name", "%q is not a valid service name", a.Ref.GetName()).WithRemedy("give the virtual IP the name of its service")
	case network == nil: // only a dry run may precede the network
		return nil
	case Network.Spec(network).GetPhysical() != nil:
		return resource.Conflict("network", "network %q is a physical network, which cannot have virtual IPs", v.GetNetwork()).WithRemedy("use an overlay network")
	}
	return checkVirtualAddresses(a, v.GetNetwork(), FixedAddresses(v))
}

// checkVirtualAddresses returns an error unless the admitted virtual IP may have some addresses.
func checkVirtualAddresses(a resource.Admission, network string, addresses []netip.Addr) error {
	namespace := a.Ref.GetNamespace()
	subnets := SubnetsOf(a, a.Resource(Network.Ref(namespace, network)))
	for _, address := range addresses {
		const remedy = "choose another address, or omit it to get a free one"
		if !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Assignable(address) }) {
			return resource.Conflict("addresses", "%s is not a workload address on network %q", address, network).WithRemedy(remedy)
		}
		if p := a.PortAt(namespace, network, address); p != nil {
			return resource.Conflict("addresses", "%s is held by %s", address, p.Instance()).WithRemedy(remedy)
		}
		if r := a.VirtualIPAt(namespace, network, address); r != nil && r.GetName() != a.Ref.GetName() {
			return resource.Conflict("addresses", "%s is held by %s", address, a.Describe(r)).WithRemedy(remedy)
		}
	}
	return nil
}

// admitVirtualAddresses guarantees that an address is never granted twice, and that a controller with
// outdated state never replaces one that the spec still accepts.
func admitVirtualAddresses(a resource.Admission, status *berthv1.ResourceStatus) error {
	stored := a.Resource(a.Ref)
	spec := VirtualIP.Spec(stored)
	network, addresses := (&berthv1.Resource{Kind: berthv1.KindVirtualIP, Status: status}).VirtualAddresses()
	oldNetwork, old := stored.VirtualAddresses()
	for _, held := range old {
		replaced := slices.ContainsFunc(FixedAddresses(spec), func(fixed netip.Addr) bool { return fixed.Is4() == held.Is4() && fixed != held })
		if oldNetwork == spec.GetNetwork() && !replaced && stored.GetDeleteTime() == nil && !slices.Contains(addresses, held) && !resource.HandsOver(a, stored, held) {
			return resource.Conflict("status", "virtual IP %q already has the address %s", stored.GetName(), held)
		}
	}
	return checkVirtualAddresses(a, network, addresses)
}

// keepsVirtualIPs refuses a change of a network that would invalidate one of its virtual IPs.
func keepsVirtualIPs(a resource.Admission, n *berthv1.TenantNetwork) error {
	subnets := tenantnet.Subnets(n)
	for r := range a.Others(berthv1.KindVirtualIP, a.Ref) {
		if n.GetPhysical() != nil {
			return resource.Conflict("physical", "the network has %s, and a physical network cannot have any", a.Describe(r)).WithRemedy("delete it first")
		}
		_, addresses := r.VirtualAddresses()
		for _, address := range append(addresses, FixedAddresses(VirtualIP.Spec(r))...) {
			if !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Assignable(address) }) {
				return resource.Conflict("subnets", "%s has the address %s, which the network would no longer provide", a.Describe(r), address).WithRemedy("delete it first")
			}
		}
	}
	return nil
}
