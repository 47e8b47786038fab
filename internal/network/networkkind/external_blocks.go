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

// maxBlocks limits both the subnets and the routed blocks of an external network.
const maxBlocks = 64

// blocksOf returns the subnets and the routed blocks.
func blocksOf(n *berthv1.ExternalNetwork) []string {
	all := slices.Clone(n.GetSubnets())
	for _, b := range n.GetRouted() {
		all = append(all, b.GetSubnet())
	}
	return all
}

func checkBlocks(n *berthv1.ExternalNetwork) error {
	all := Prefixes(blocksOf(n))
	for i, p := range all {
		if k := slices.IndexFunc(all[:i], p.Overlaps); k >= 0 {
			return resource.Invalid("subnets", "the blocks %s and %s overlap", all[k], p)
		}
	}
	for i, b := range n.GetRouted() {
		if err := checkRouted(n, fmt.Sprintf("routed[%d]", i), b); err != nil {
			return err
		}
	}
	return nil
}

func checkRouted(n *berthv1.ExternalNetwork, at string, b *berthv1.RoutedBlock) error {
	if err := checkRoutable(b.GetSubnet()); err != nil {
		return resource.Invalid(at+".subnet", "%w", err)
	}
	p, _ := tenantnet.ParsePrefix(b.GetSubnet())
	link := slices.DeleteFunc(tenantnet.Blocks(n), func(s tenantnet.Subnet) bool { return s.Routed || s.Router.Is4() != p.Addr().Is4() })
	switch via, err := tenantnet.ParseAddress(b.GetVia()); {
	case len(link) == 0:
		return resource.Invalid(at+".subnet", "the routed block %s needs a subnet of its address family", p).WithRemedy("add the link's subnet to subnets")
	case b.GetVia() == "":
	case err != nil:
		return resource.Invalid(at+".via", "%w", err)
	case inRanges(n, via) || !slices.ContainsFunc(link, func(s tenantnet.Subnet) bool { return s.Hosts().Contains(via) && via != s.Router }):
		return resource.Invalid(at+".via", "%s must be an address in a subnet of the block's family, outside the ranges, and not the upstream router's", via).
			WithRemedy("use the next hop to which the upstream router sends the block")
	}
	return nil
}

// admitBlocks checks what only feature level 4 allows: further, routed and very small blocks.
func admitBlocks(a resource.Admission, n *berthv1.ExternalNetwork) error {
	all := Prefixes(blocksOf(n))
	if (len(all) < 2 || len(all) == 2 && all[0].Addr().Is4() != all[1].Addr().Is4()) && checkSizes("", n.GetSubnets(), 29, 124) == nil {
		return nil
	}
	for r := range a.Others(Router.Name, a.Ref) {
		if checkDisjoint("", all, siteSegments(a, r.Ref())) != nil || overlappingPeer(a, r, all) != "" {
			return resource.Conflict("subnets", "a block overlaps addresses that %s reaches through a peer, a VPN or NAT64", a.Describe(r)).WithRemedy("change those first")
		}
	}
	var hops []tenantnet.Range
	for _, b := range tenantnet.Blocks(n) {
		if b.Via.IsValid() {
			hops = append(hops, tenantnet.Range{First: b.Via, Last: b.Via})
		}
	}
	return cmp.Or(a.NeedsLevel(4, "subnets", "a further or smaller block"), AdmitRanges(a, hops, "address_pool"))
}

// checkSpeakerAddresses requires one unused address on the link for each address family.
func checkSpeakerAddresses(field string, g *berthv1.BGPGateway, external *berthv1.ExternalNetwork) error {
	blocks, addresses := tenantnet.Blocks(external), resource.ParseAll(g.GetAddresses())
	families := map[bool]bool{}
	for _, s := range blocks {
		families[s.Router.Is4()] = true
	}
	if len(addresses) != len(families) {
		return resource.Conflict(field, "gateway %q needs one address in each address family of %s", g.GetName(), resource.Join(external.GetSubnets()))
	}
	addresses = slices.DeleteFunc(addresses, func(a netip.Addr) bool {
		return !IsHost(Prefixes(external.GetSubnets()), a) || inRanges(external, a) || slices.ContainsFunc(blocks, func(s tenantnet.Subnet) bool { return s.Router == a })
	})
	for _, s := range blocks {
		if !slices.ContainsFunc(addresses, func(a netip.Addr) bool { return a.Is4() == s.Router.Is4() }) {
			return resource.Conflict(field, "gateway %q needs an address in %s that is outside the external network's ranges, and is not %s or the via of a routed block", g.GetName(), s.Prefix, s.Router)
		}
	}
	return nil
}
