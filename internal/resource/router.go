package resource

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Router is the kind "router".
var Router = &Kind[*berthv1.Router]{
	Info: Info{
		Name: "router", Description: "Connects networks to each other and to the outside.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"router"},
		Trusts:     []string{"peers/"},
		Addressing: heldIn("external_addresses", "gateway"),
	},
	Example:  &berthv1.Router{Networks: []string{"shop"}, Gateway: "public"},
	Validate: validateRouter,
	Refs: func(r *berthv1.Router) []Ref {
		return append(append(refsTo("network", r.GetNetworks()...), refsTo("external_network", r.GetGateway())...), needsOVN)
	},
	Columns: []Column[*berthv1.Router]{
		{"networks", func(r *berthv1.Router) string { return join(r.GetNetworks()) }},
		{"peers", func(r *berthv1.Router) string { return join(r.GetPeers()) }},
		{"gateway", (*berthv1.Router).GetGateway},
	},
	Details: []Detail{{"external address", "external_addresses"}},
}

func validateRouter(r *berthv1.Router) error {
	if err := cmp.Or(
		checkNames("networks", 64, r.GetNetworks()...), checkOptionalName("gateway", r.GetGateway()), checkLength("routes", len(r.GetRoutes()), 256),
		checkGatewayAddresses(r.GetGateway(), r.GetExternalAddresses()),
		checkList("peers", r.GetPeers(), 32, `use "NAME" or "NAMESPACE/NAME"`, func(text string) error {
			_, _, err := tenantnet.ParseRouterPeer(text, "")
			return err
		}),
	); err != nil {
		return err
	}
	seen := map[netip.Prefix]bool{}
	for i, route := range r.GetRoutes() {
		at := fmt.Sprintf("routes[%d]", i)
		to, errTo := tenantnet.ParsePrefix(route.GetTo())
		via, errVia := tenantnet.ParseAddress(route.GetVia())
		switch {
		case errTo != nil:
			return invalid(at+".to", "%w", errTo)
		case errVia != nil:
			return invalid(at+".via", "%w", errVia)
		case to.Addr().Is4() != via.Is4():
			return invalid(at+".via", "%s and %s are of different address families", to, via)
		case seen[to]:
			return invalid(at+".to", "there are two routes to %s", to)
		}
		seen[to] = true
	}
	return nil
}

func admitRouter(a Admission, r *berthv1.Router) error {
	if r.Snat != nil && !r.GetSnat() {
		if err := a.operatorOnly("snat", "snat = false"); err != nil {
			return err
		}
	}
	for _, text := range r.GetPeers() {
		if namespace, name, _ := tenantnet.ParseRouterPeer(text, a.Ref.GetNamespace()); namespace == a.Ref.GetNamespace() && name == a.Ref.GetName() {
			return invalid("peers", "a router cannot peer with itself")
		}
	}
	for _, name := range r.GetNetworks() {
		network := Network.Ref(a.Ref.GetNamespace(), name)
		for other := range a.others(Router.Name, network) {
			return conflict("networks", "network %q is already on router %q", name, other.GetName()).WithRemedy("remove it there, or peer the routers")
		}
		if Network.Spec(a.Resource(network)).GetGateway() != "" {
			return conflict("networks", "network %q has a gateway, and so a router of its own", name).WithRemedy("first remove gateway from the network")
		}
	}
	return cmp.Or(admitGatewayAddresses(a, r.GetGateway(), r.GetExternalAddresses()), a.checkRouting(a.Ref.GetNamespace(), r, "networks", nil), a.keepsSites(r))
}
