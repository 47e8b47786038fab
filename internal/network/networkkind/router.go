package networkkind

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Router is the kind "router".
var Router = &resource.Kind[*berthv1.Router]{
	Info: resource.Info{
		Name: "router", Description: "Connects networks to each other and to the outside.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"router"},
		Trusts:     []string{"peers/"},
		Addressing: resource.HeldIn("external_addresses", "gateway"),
	},
	Example:  &berthv1.Router{Networks: []string{"shop"}, Gateway: "public"},
	Validate: validateRouter,
	Refs: func(r *berthv1.Router) []resource.Ref {
		return append(append(resource.RefsTo("network", r.GetNetworks()...), resource.RefsTo("external_network", r.GetGateway())...), NeedsOVN)
	},
	Columns: []resource.Column[*berthv1.Router]{
		{Title: "networks", Value: func(r *berthv1.Router) string { return resource.Join(r.GetNetworks()) }},
		{Title: "peers", Value: func(r *berthv1.Router) string { return resource.Join(r.GetPeers()) }},
		{Title: "gateway", Value: (*berthv1.Router).GetGateway},
	},
	Details: []resource.Detail{{Title: "external address", Field: "external_addresses"}},
}

func validateRouter(r *berthv1.Router) error {
	if err := cmp.Or(
		resource.CheckNames("networks", 64, r.GetNetworks()...), resource.CheckOptionalName("gateway", r.GetGateway()), resource.CheckLength("routes", len(r.GetRoutes()), 256),
		checkGatewayAddresses(r.GetGateway(), r.GetExternalAddresses()),
		resource.CheckList("peers", r.GetPeers(), 32, `use "NAME" or "NAMESPACE/NAME"`, func(text string) error {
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
			return resource.Invalid(at+".to", "%w", errTo)
		case errVia != nil:
			return resource.Invalid(at+".via", "%w", errVia)
		case to.Addr().Is4() != via.Is4():
			return resource.Invalid(at+".via", "%s and %s are of different address families", to, via)
		case seen[to]:
			return resource.Invalid(at+".to", "there are two routes to %s", to)
		}
		seen[to] = true
	}
	return nil
}

func admitRouter(a resource.Admission, r *berthv1.Router) error {
	if r.Snat != nil && !r.GetSnat() {
		if err := a.OperatorOnly("snat", "snat = false"); err != nil {
			return err
		}
	}
	for _, text := range r.GetPeers() {
		if namespace, name, _ := tenantnet.ParseRouterPeer(text, a.Ref.GetNamespace()); namespace == a.Ref.GetNamespace() && name == a.Ref.GetName() {
			return resource.Invalid("peers", "a router cannot peer with itself")
		}
	}
	for _, name := range r.GetNetworks() {
		network := Network.Ref(a.Ref.GetNamespace(), name)
		for other := range a.Others(Router.Name, network) {
			return resource.Conflict("networks", "network %q is already on router %q", name, other.GetName()).WithRemedy("remove it there, or peer the routers")
		}
		if Network.Spec(a.Resource(network)).GetGateway() != "" {
			return resource.Conflict("networks", "network %q has a gateway, and so a router of its own", name).WithRemedy("first remove gateway from the network")
		}
	}
	return cmp.Or(admitGatewayAddresses(a, r.GetGateway(), r.GetExternalAddresses()), checkRouting(a, a.Ref.GetNamespace(), r, "networks", nil), keepsSites(a, r))
}
