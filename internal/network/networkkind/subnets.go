package networkkind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SpecialPrefixes are the addresses that no subnet may contain.
var SpecialPrefixes = Prefixes([]string{
	"0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/4", "255.255.255.255/32", "::/16", "fe80::/10", "ff00::/8",
})

// Prefixes returns the valid prefixes of a list.
func Prefixes(list []string) (all []netip.Prefix) {
	for _, text := range list {
		if p, err := tenantnet.ParsePrefix(text); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// IsHost reports whether an address is a host address of one of the subnets.
func IsHost(subnets []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return tenantnet.Hosts(p).Contains(a) })
}

// CheckUnicast checks the address of a server.
func CheckUnicast(text string) error {
	a, err := tenantnet.ParseAddress(text)
	if err == nil && !a.IsGlobalUnicast() {
		return fmt.Errorf("%s is not a routable unicast address", a)
	}
	return err
}

// checkSubnets checks the subnets of a network or an external network, and their existing routers.
func checkSubnets(subnetList, routers []string, limit int) error {
	err := resource.CheckList("subnets", subnetList, limit, `use a CIDR such as "10.20.0.0/24" or "fd20::/64"`, func(text string) error {
		switch p, err := tenantnet.ParsePrefix(text); {
		case err != nil:
			return err
		case slices.ContainsFunc(SpecialPrefixes, p.Overlaps):
			return fmt.Errorf("subnet %s contains loopback, link-local, multicast or reserved addresses", p)
		}
		return nil
	})
	subnets, seen := Prefixes(subnetList), map[int]bool{}
	return cmp.Or(err, resource.CheckList("router_addresses", routers, limit, "use at most one address in each subnet", func(text string) error {
		a, err := tenantnet.ParseAddress(text)
		i := slices.IndexFunc(subnets, func(p netip.Prefix) bool { return tenantnet.Hosts(p).Contains(a) })
		switch {
		case err != nil:
			return err
		case i < 0:
			return fmt.Errorf("%s is not a host address of a subnet", a)
		case seen[i]:
			return fmt.Errorf("%s is the second router of its subnet", a)
		}
		seen[i] = true
		return nil
	}))
}

// checkSizes refuses subnets that are too large, or have longer prefixes than the given ones.
func checkSizes(field string, subnets []string, longest4, longest6 int) error {
	for _, p := range Prefixes(subnets) {
		if p.Addr().Is4() && (p.Bits() < 8 || p.Bits() > longest4) || p.Addr().Is6() && (p.Bits() < 48 || p.Bits() > longest6) {
			return resource.Invalid(field, "subnet %s must be between /8 and /%d for IPv4, or /48 and /%d for IPv6", p, longest4, longest6)
		}
	}
	return nil
}

func checkRanges(subnets []tenantnet.Subnet, ranges []string) error {
	var seen []tenantnet.Range
	return resource.CheckList("ranges", ranges, 256, `use "FIRST-LAST" within a subnet`, func(text string) error {
		first, last, ok := tenantnet.ParseRange(text)
		switch {
		case !ok:
			return fmt.Errorf("invalid range %.80q", text)
		case !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Hosts().Contains(first) && s.Hosts().Contains(last) }):
			return fmt.Errorf("range %s-%s is not within the host addresses of a subnet", first, last)
		case slices.ContainsFunc(seen, tenantnet.Range{First: first, Last: last}.Overlaps):
			return fmt.Errorf("range %s-%s overlaps another range", first, last)
		}
		seen = append(seen, tenantnet.Range{First: first, Last: last})
		return nil
	})
}

var physicalName = resource.Pattern(`^[A-Za-z0-9][\w-]{0,62}$`)

func checkPhysical(p *berthv1.PhysicalNetwork) error {
	if p != nil && !physicalName.MatchString(p.GetName()) {
		return resource.Invalid("physical.name", "invalid physical network name %.80q", p.GetName()).WithRemedy("use the name in the agents' configuration")
	}
	return nil
}

func formatPhysical(p *berthv1.PhysicalNetwork) string {
	if p.GetVlan() == 0 {
		return p.GetName()
	}
	return fmt.Sprintf("%s VLAN %d", p.GetName(), p.GetVlan())
}

// physicalOf reads the block physical of a stored spec. It is much cheaper than decoding the spec.
func physicalOf(r *berthv1.Resource) *berthv1.PhysicalNetwork {
	fields := r.GetSpec().GetFields()["physical"].GetStructValue().GetFields()
	if fields == nil {
		return nil
	}
	return &berthv1.PhysicalNetwork{Name: fields["name"].GetStringValue(), Vlan: uint32(fields["vlan"].GetNumberValue())}
}

// admitPhysical refuses a physical network and VLAN that another resource uses, and a move to
// another physical network, to which the workloads' nodes may not be connected.
func admitPhysical(a resource.Admission, p *berthv1.PhysicalNetwork) error {
	if stored := a.Resource(a.Ref); stored != nil && physicalOf(stored).GetName() != p.GetName() {
		return resource.Conflict("physical", "the physical network of an existing %s cannot change", a.Ref.GetKind()).WithRemedy("create a new %s", a.Ref.GetKind())
	}
	return admitSegment(a, p)
}

// admitSegment refuses a physical network and VLAN that another resource uses. p may be nil.
func admitSegment(a resource.Admission, p *berthv1.PhysicalNetwork) error {
	if p == nil {
		return nil
	}
	for _, kind := range []string{"external_network", "network", "bgp"} {
		for r := range a.Resources(kind, "") {
			if other := physicalOf(r); other.GetName() == p.GetName() && other.GetVlan() == p.GetVlan() && r.Ref().Key() != a.Ref.Key() {
				return resource.Conflict("physical", "physical network %s is used by %s", formatPhysical(p), a.Describe(r)).WithRemedy("choose another VLAN")
			}
		}
	}
	return nil
}

// segment is a network or an external network on a router.
type segment struct {
	kind, name string
	subnets    []netip.Prefix
}

// segmentOf returns a network or external network. If it is being admitted, subnets are its new ones.
func segmentOf(a resource.Admission, kind, namespace, name string, subnets []string) segment {
	if ref := (&berthv1.ResourceRef{Kind: kind, Namespace: namespace, Name: name}); ref.Key() != a.Ref.Key() {
		spec := a.Resource(ref).GetSpec().GetFields()
		subnets = resource.StringsOf(spec["subnets"])
		for _, block := range spec["routed"].GetListValue().GetValues() {
			subnets = append(subnets, block.GetStructValue().GetFields()["subnet"].GetStringValue())
		}
	}
	return segment{kind, name, Prefixes(subnets)}
}

// checkRouting checks a router, or the implicit one of a network with a gateway. subnets are those of
// the admitted resource, if it has any.
func checkRouting(a resource.Admission, namespace string, router *berthv1.Router, field string, subnets []string) error {
	var segments []segment
	complete := true // a dry run may precede the creation of a network
	for _, name := range router.GetNetworks() {
		s := segmentOf(a, "network", namespace, name, subnets)
		segments, complete = append(segments, s), complete && len(s.subnets) > 0
	}
	for _, route := range router.GetRoutes() {
		via, _ := tenantnet.ParseAddress(route.GetVia())
		if complete && !slices.ContainsFunc(segments, func(s segment) bool { return IsHost(s.subnets, via) }) {
			return resource.Conflict(field, "the next hop %s of the route to %s is not on a network of the router", via, route.GetTo())
		}
	}
	if router.GetGateway() != "" {
		segments = append(segments, segmentOf(a, "external_network", "", router.GetGateway(), subnets))
	}
	for i, s := range segments {
		for _, other := range segments[:i] {
			for _, p := range s.subnets {
				if k := slices.IndexFunc(other.subnets, p.Overlaps); k >= 0 {
					return resource.Conflict(field, "subnet %s of %s %q overlaps %s of %s %q on the same router", p, s.kind, s.name, other.subnets[k], other.kind, other.name).
						WithRemedy("choose subnets that do not overlap")
				}
			}
		}
	}
	return nil
}
