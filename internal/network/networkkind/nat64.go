package networkkind

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// NAT64 is the kind "nat64".
var NAT64 = &resource.Kind[*berthv1.NAT64]{
	Info: resource.Info{
		Name: "nat64", Description: "Connects the IPv6 workloads of a router to IPv4 workloads and hosts.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"nat64"},
	},
	Example:  &berthv1.NAT64{Router: "main", Prefix: "fd64:ff9b::/96", Pool: "100.127.0.0/16"},
	Validate: validateNAT64,
	Refs:     func(n *berthv1.NAT64) []resource.Ref { return resource.RefsTo("router", n.GetRouter()) },
	Columns: []resource.Column[*berthv1.NAT64]{
		{Title: "router", Value: (*berthv1.NAT64).GetRouter},
		{Title: "prefix", Value: (*berthv1.NAT64).GetPrefix},
		{Title: "pool", Value: (*berthv1.NAT64).GetPool},
	},
	Details: []resource.Detail{{Title: "node", Field: "node"}, {Title: "floating ips", Field: "floating_ips"}},
}

// usableIPv6 reports whether an address is in the global or the unique local range.
func usableIPv6(a netip.Addr) bool {
	return a.Is6() && (a.IsPrivate() || a.As16()[0]&0xe0 == 0x20) && !tenantnet.ApplianceLink6.Contains(a)
}

func validateNAT64(n *berthv1.NAT64) error {
	if err := cmp.Or(resource.CheckNames("router", 1, n.GetRouter()), resource.CheckLength("mappings", len(n.GetMappings()), 256)); err != nil {
		return err
	}
	prefix, _ := tenantnet.ParsePrefix(n.GetPrefix())
	// RFC 6052 reserves bits 64 to 71.
	if prefix != tenantnet.WellKnownNAT64 && (prefix.Bits() != 96 || !usableIPv6(prefix.Addr()) || prefix.Addr().As16()[8] != 0) {
		return resource.Invalid("prefix", "invalid NAT64 prefix %.80q", n.GetPrefix()).
			WithRemedy(`use "64:ff9b::/96", or a global or unique local /96 whose bits 64 to 71 are zero, such as "fd64:ff9b::/96"`)
	}
	pool, _ := tenantnet.ParsePrefix(n.GetPool())
	if checkRoutable(n.GetPool()) != nil || !pool.Addr().Is4() || pool.Bits() < 12 || pool.Bits() > 29 || pool.Addr().As4()[0] >= 224 {
		return resource.Invalid("pool", "invalid pool %.80q", n.GetPool()).WithRemedy(`use an unused IPv4 subnet between /12 and /29, such as "100.127.0.0/16"`)
	}
	hosts, seen := tenantnet.Hosts(pool), map[netip.Addr]bool{}
	hosts.First = hosts.First.Next() // the translator's own
	for i, m := range n.GetMappings() {
		at := fmt.Sprintf("mappings[%d]", i)
		v4, _ := tenantnet.ParseAddress(m.GetIpv4())
		v6, _ := tenantnet.ParseAddress(m.GetIpv6())
		switch {
		case !hosts.Contains(v4):
			return resource.Invalid(at+".ipv4", "%.80q is not an address of the pool", m.GetIpv4()).WithRemedy("use one from %s to %s", hosts.First, hosts.Last)
		case !usableIPv6(v6) || prefix.Contains(v6):
			return resource.Invalid(at+".ipv6", "%.80q is not the IPv6 address of a workload", m.GetIpv6())
		case seen[v4] || seen[v6]:
			return resource.Invalid(at, "%s or %s is mapped twice", v4, v6)
		}
		seen[v4], seen[v6] = true, true
	}
	return nil
}

func admitNAT64(a resource.Admission, n *berthv1.NAT64) error {
	for other := range a.Others(NAT64.Name, Router.Ref(a.Ref.GetNamespace(), n.GetRouter())) {
		return resource.Conflict("router", "router %q already has the NAT64 gateway %q", n.GetRouter(), other.GetName())
	}
	segments := routedSegments(a, n.GetRouter())
	return cmp.Or(checkDisjoint("prefix", Prefixes([]string{n.GetPrefix()}), segments), checkDisjoint("pool", Prefixes([]string{n.GetPool()}), segments))
}
