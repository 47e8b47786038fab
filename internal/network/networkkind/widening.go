package networkkind

import (
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SubnetsOf returns the subnets of a stored network, which may be nil, with their former ones. It visits the
// ports of a network whose spec has ever changed.
func SubnetsOf(s resource.State, network *berthv1.Resource) []tenantnet.Subnet {
	if network.GetGeneration() < 2 {
		return tenantnet.Subnets(Network.Spec(network))
	}
	return tenantnet.WithFormer(Network.Spec(network), s.Ports(network.GetNamespace(), network.GetName()))
}

// admitWidening refuses to widen a subnet in use over addresses that its instances reach in another way.
func admitWidening(a resource.Admission, n *berthv1.TenantNetwork) error {
	namespace, old := a.Ref.GetNamespace(), Prefixes(Network.Spec(a.Resource(a.Ref)).GetSubnets())
	var widened []netip.Prefix
	for _, s := range tenantnet.WithFormer(n, a.Ports(namespace, a.Ref.GetName())) {
		if len(s.Former) > 0 && slices.ContainsFunc(old, s.Widens) {
			widened = append(widened, s.Prefix)
		}
	}
	if len(widened) == 0 {
		return nil
	}
	if err := a.NeedsLevel(4, "subnets", "widening a subnet in use"); err != nil {
		return err
	}
	attached := map[string]bool{}
	for port := range a.Ports(namespace, a.Ref.GetName()) {
		attached[port.Instance()] = true
	}
	for port := range a.Ports(namespace, "") {
		if other := port.GetGrant().GetNetwork(); other != a.Ref.GetName() && attached[port.Instance()] && networkOverlaps(a, namespace, other, widened) {
			return resource.Conflict("subnets", "the subnet would overlap network %q, and %s is attached to both", other, port.Instance()).WithRemedy("detach one of them first")
		}
	}
	for r := range a.Others(Router.Name, a.Ref) {
		if peer := overlappingPeer(a, r, widened); peer != "" {
			return resource.Conflict("subnets", "the subnet would overlap addresses of %s, a peer of %s", peer, a.Describe(r)).WithRemedy("end the peering first")
		}
	}
	return nil
}

func networkOverlaps(a resource.Admission, namespace, name string, subnets []netip.Prefix) bool {
	return checkDisjoint("", subnets, []segment{segmentOf(a, Network.Name, namespace, name, nil)}) != nil
}

// overlappingPeer returns an active peer of a router whose networks overlap some subnets, or "".
func overlappingPeer(a resource.Admission, router *berthv1.Resource, subnets []netip.Prefix) string {
	states := resource.Details(router, &berthv1.RouterStatus{}).GetPeers()
	for _, text := range Router.Spec(router).GetPeers() {
		namespace, name, _ := tenantnet.ParseRouterPeer(text, router.GetNamespace())
		overlaps := func(network string) bool { return networkOverlaps(a, namespace, network, subnets) }
		if states[text] == "active" && slices.ContainsFunc(Router.Spec(a.Resource(Router.Ref(namespace, name))).GetNetworks(), overlaps) {
			return text
		}
	}
	return ""
}
