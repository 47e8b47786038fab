package networkkind

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Network is the kind "network".
var Network = &resource.Kind[*berthv1.TenantNetwork]{
	Info: resource.Info{
		Name: "network", Description: "A layer 2 network that spans nodes.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"network"},
		Addressing: resource.HeldIn("external_addresses", "gateway"),
		UsedBy:     attached(func(a *berthv1.NetworkAttach) []string { return []string{a.GetNetwork()} }),
	},
	Example:  &berthv1.TenantNetwork{Subnets: []string{"10.20.0.0/24", "fd20::/64"}},
	Validate: ValidateNetwork,
	Refs: func(n *berthv1.TenantNetwork) []resource.Ref {
		return append(resource.RefsTo("external_network", n.GetGateway()), NeedsOVN)
	},
	Columns: []resource.Column[*berthv1.TenantNetwork]{
		{Title: "subnets", Value: func(n *berthv1.TenantNetwork) string { return resource.Join(n.GetSubnets()) }},
		{Title: "physical", Value: func(n *berthv1.TenantNetwork) string { return formatPhysical(n.GetPhysical()) }},
		{Title: "gateway", Value: (*berthv1.TenantNetwork).GetGateway},
	},
	Details: []resource.Detail{{Title: "external address", Field: "external_addresses"}},
}

// The admission functions read resources of other kinds, so literals would be initialization cycles.
func init() {
	Network.Admit, Router.Admit, ExternalNetwork.Admit = admitNetwork, admitRouter, admitExternalNetwork
	FloatingIP.Admit, DNSZone.Admit, OVN.Admit = admitFloatingIP, admitDNSZone, admitOVN
	TrafficMirror.Admit = admitTrafficMirror
}

// attached returns a UsedBy that collects names from a job's attach blocks.
func attached(names func(*berthv1.NetworkAttach) []string) func(*berthv1.Job) []string {
	return func(job *berthv1.Job) (all []string) {
		for _, g := range job.GetGroups() {
			for _, a := range g.GetNetwork().GetAttachments() {
				all = append(all, names(a)...)
			}
		}
		return all
	}
}

// ValidateNetwork checks the spec of a network.
func ValidateNetwork(n *berthv1.TenantNetwork) error {
	if both := Prefixes(n.GetSubnets()); len(both) == 2 && both[0].Addr().Is4() == both[1].Addr().Is4() {
		return resource.Invalid("subnets", "a network has at most one IPv4 and one IPv6 subnet").WithRemedy("to add addresses, widen the subnet")
	}
	// The later checks take quadratic time, so the lengths come first.
	if err := cmp.Or(checkSizes("subnets", n.GetSubnets(), 29, 124), checkSubnets(n.GetSubnets(), n.GetRouterAddresses(), 2)); err != nil {
		return err
	}
	if err := cmp.Or(
		checkRanges(tenantnet.Subnets(n), n.GetRanges()), checkPhysical(n.GetPhysical()), resource.CheckOptionalName("gateway", n.GetGateway()),
		resource.CheckList("dns_servers", n.GetDnsServers(), 3, "use IP addresses without ports", CheckUnicast),
		checkGatewayAddresses(n.GetGateway(), n.GetExternalAddresses()),
	); err != nil {
		return err
	}
	if len(n.GetRouterAddresses()) > 0 && n.GetPhysical() == nil {
		return resource.Invalid("router_addresses", "only a physical network can have existing routers").WithRemedy("use gateway, or a router resource")
	}
	for _, s := range tenantnet.Subnets(n) {
		switch least := map[bool]uint32{true: 576, false: 1280}[s.Prefix.Addr().Is4()]; {
		case n.GetMtu() != 0 && n.GetMtu() < least:
			return resource.Invalid("mtu", "subnet %s needs an MTU of at least %d", s.Prefix, least)
		case s.Router == s.DNS:
			return resource.Invalid("router_addresses", "%s is reserved for the DNS server", s.DNS)
		case len(s.Pool(n)) == 0:
			return resource.Invalid("ranges", "the ranges in %s contain only reserved addresses", s.Prefix)
		}
	}
	return nil
}

func admitNetwork(a resource.Admission, n *berthv1.TenantNetwork) error {
	if n.GetPhysical() != nil {
		if err := a.OperatorOnly("physical", "a physical block"); err != nil {
			return err
		}
	}
	if err := cmp.Or(admitPhysical(a, n.GetPhysical()), admitGatewayAddresses(a, n.GetGateway(), n.GetExternalAddresses()),
		keepsAddresses(a, n), admitWidening(a, n), keepsMachines(a, n), keepsVirtualIPs(a, n)); err != nil {
		return err
	}
	if ovn := a.Resource(OVN.Ref("", OVN.FixedName)); ovn != nil {
		if limit := tenantnet.MTU(nil, OVN.Spec(ovn)); n.GetPhysical() == nil && n.GetMtu() > limit {
			return resource.Conflict("mtu", "the underlay allows an MTU of at most %d", limit)
		}
	}
	for r := range a.Others(Router.Name, a.Ref) {
		if n.GetGateway() != "" {
			return resource.Conflict("gateway", "the network is on router %q, so it cannot have a gateway of its own", r.GetName()).WithRemedy("set gateway in the router")
		}
		return cmp.Or(checkRouting(a, r.GetNamespace(), Router.Spec(r), "subnets", n.GetSubnets()), checkDisjoint("subnets", Prefixes(n.GetSubnets()), siteSegments(a, r.Ref())))
	}
	return checkRouting(a, a.Ref.GetNamespace(), &berthv1.Router{Networks: []string{a.Ref.GetName()}, Gateway: n.GetGateway()}, "subnets", n.GetSubnets())
}

// keepsMachines refuses a change of VLAN that would leave machines behind on the old one.
func keepsMachines(a resource.Admission, n *berthv1.TenantNetwork) error {
	if physicalOf(a.Resource(a.Ref)).GetVlan() == n.GetPhysical().GetVlan() {
		return nil
	}
	for port := range a.Ports(a.Ref.GetNamespace(), a.Ref.GetName()) {
		if node := a.Node(cmp.Or(port.BoundNodes()...)); node.IsMachine() {
			return resource.Conflict("physical", "the VLAN cannot change while machine %s is on it", node.GetName()).WithRemedy("stop job %s first", port.GetJob())
		}
	}
	return nil
}

// keepsAddresses refuses a change that would invalidate an instance's address or default route.
func keepsAddresses(a resource.Admission, n *berthv1.TenantNetwork) error {
	subnets := tenantnet.Subnets(n)
	for port := range a.Ports(a.Ref.GetNamespace(), a.Ref.GetName()) {
		for _, text := range port.GetGrant().GetAddresses() {
			p, _ := netip.ParsePrefix(text)
			if !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Prefix.Bits() <= p.Bits() && s.Assignable(p.Addr()) }) {
				return resource.Conflict("subnets", "%s has the address %s, which the network would no longer provide", port.Instance(), text).
					WithRemedy("a subnet in use can only be widened; otherwise purge the jobs on the network first, or move them to a new network")
			}
		}
	}
	return nil
}
