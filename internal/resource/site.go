package resource

import (
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The admission functions read resources of other kinds, so literals would be initialization cycles.
func init() { BGP.Admit, VPN.Admit, NAT64.Admit = admitBGP, admitVPN, admitNAT64 }

// Details decodes the details of a resource's status into m, and returns m. r may be nil.
func Details[T proto.Message](r *berthv1.Resource, m T) T {
	if details := r.GetStatus().GetDetails(); details != nil {
		_ = decode(details, m, true) // a controller encoded it
	}
	return m
}

// SitePrefixes returns the prefixes that a router sends to a vpn or nat64 resource.
func SitePrefixes(r *berthv1.Resource) []netip.Prefix {
	switch r.GetKind() {
	case VPN.Name:
		return prefixes(VPN.Spec(r).GetRemoteSubnets())
	case NAT64.Name:
		spec := NAT64.Spec(r)
		return prefixes([]string{spec.GetPrefix(), spec.GetPool()})
	}
	return nil
}

// checkRoutable checks a prefix that a router is to send to an appliance.
func checkRoutable(text string) error {
	p, err := tenantnet.ParsePrefix(text)
	if err == nil && (slices.ContainsFunc(specialPrefixes, p.Overlaps) || p.Overlaps(tenantnet.ApplianceLink6)) {
		return fmt.Errorf("%s contains loopback, link-local, multicast or reserved addresses", p)
	}
	return err
}

// ownSegments returns everything that a router's spec sends addresses to, except for a default route.
func (a Admission) ownSegments(ref *berthv1.ResourceRef, router *berthv1.Router) (all []segment) {
	for _, network := range router.GetNetworks() {
		all = append(all, a.segment("network", ref.GetNamespace(), network, nil))
	}
	if router.GetGateway() != "" {
		all = append(all, a.segment("external_network", "", router.GetGateway(), nil))
	}
	for _, route := range router.GetRoutes() {
		if to, _ := tenantnet.ParsePrefix(route.GetTo()); to.Bits() > 0 {
			all = append(all, segment{"router", ref.GetName(), []netip.Prefix{to}})
		}
	}
	return all
}

// routedSegments returns the segments of a stored router, and its other vpn and nat64 resources.
func (a Admission) routedSegments(name string) []segment {
	ref := Router.Ref(a.Ref.GetNamespace(), name)
	return append(a.ownSegments(ref, Router.Spec(a.Resource(ref))), a.siteSegments(ref)...)
}

// siteSegments returns the other vpn and nat64 resources of a router.
func (a Admission) siteSegments(router *berthv1.ResourceRef) (all []segment) {
	for r := range a.others("", router) {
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
				return conflict(field, "%s overlaps %s of %s %q", p, s.subnets[i], s.kind, s.name).WithRemedy("choose prefixes that do not overlap")
			}
		}
	}
	return nil
}

// keepsSites refuses a router's spec that would conflict with its vpn and nat64 resources.
func (a Admission) keepsSites(router *berthv1.Router) error {
	sites := a.siteSegments(a.Ref)
	for _, s := range a.ownSegments(a.Ref, router) {
		if err := checkDisjoint(map[string]string{"network": "networks", "router": "routes", "external_network": "gateway"}[s.kind], s.subnets, sites); err != nil {
			return err
		}
	}
	return nil
}
