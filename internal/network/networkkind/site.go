package networkkind

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The admission functions read resources of other kinds, so literals would be initialization cycles.
func init() { BGP.Admit, VPN.Admit, NAT64.Admit = admitBGP, admitVPN, admitNAT64 }

// SitePrefixes returns the prefixes that a router sends to a vpn or nat64 resource.
func SitePrefixes(r *berthv1.Resource) []netip.Prefix {
	switch r.GetKind() {
	case VPN.Name:
		return Prefixes(VPN.Spec(r).GetRemoteSubnets())
	case NAT64.Name:
		spec := NAT64.Spec(r)
		return Prefixes([]string{spec.GetPrefix(), spec.GetPool()})
	}
	return nil
}

// checkRoutable checks a prefix that a router is to send to an appliance.
func checkRoutable(text string) error {
	p, err := tenantnet.ParsePrefix(text)
	if err == nil && (slices.ContainsFunc(SpecialPrefixes, p.Overlaps) || p.Overlaps(tenantnet.ApplianceLink6)) {
		return fmt.Errorf("%s contains loopback, link-local, multicast or reserved addresses", p)
	}
	return err
}

// ownSegments returns everything that a router's spec sends addresses to, except for a default route.
func ownSegments(a resource.Admission, ref *berthv1.ResourceRef, router *berthv1.Router) (all []segment) {
	for _, network := range router.GetNetworks() {
		all = append(all, segmentOf(a, "network", ref.GetNamespace(), network, nil))
	}
	if router.GetGateway() != "" {
		all = append(all, segmentOf(a, "external_network", "", router.GetGateway(), nil))
	}
	for _, route := range router.GetRoutes() {
		if to, _ := tenantnet.ParsePrefix(route.GetTo()); to.Bits() > 0 {
			all = append(all, segment{"router", ref.GetName(), []netip.Prefix{to}})
		}
	}
	return all
}

// routedSegments returns the segments of a stored router, and its other vpn and nat64 resources.
func routedSegments(a resource.Admission, name string) []segment {
	ref := Router.Ref(a.Ref.GetNamespace(), name)
	return append(ownSegments(a, ref, Router.Spec(a.Resource(ref))), siteSegments(a, ref)...)
}

// siteSegments returns the other vpn and nat64 resources of a router.
func siteSegments(a resource.Admission, router *berthv1.ResourceRef) (all []segment) {
	for r := range a.Others("", router) {
		if routed := SitePrefixes(r); len(routed) > 0 {
			all = append(all, segment{r.GetKind(), r.GetName(), routed})
		}
	}
	return all
}

// checkDisjoint refuses prefixes that overlap a segment.
func checkDisjoint(field string, own []netip.Prefix, segments []segment) error {
	for _, s := range segments {
		for _, p := range own {
			if i := slices.IndexFunc(s.subnets, p.Overlaps); i >= 0 {
				return resource.Conflict(field, "%s overlaps %s of %s %q", p, s.subnets[i], s.kind, s.name).WithRemedy("choose prefixes that do not overlap")
			}
		}
	}
	return nil
}

// keepsSites refuses a router's spec that would conflict with its vpn and nat64 resources.
func keepsSites(a resource.Admission, router *berthv1.Router) error {
	sites := siteSegments(a, a.Ref)
	for _, s := range ownSegments(a, a.Ref, router) {
		if err := checkDisjoint(map[string]string{"network": "networks", "router": "routes", "external_network": "gateway"}[s.kind], s.subnets, sites); err != nil {
			return err
		}
	}
	return nil
}
