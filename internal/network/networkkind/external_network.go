package networkkind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ExternalNetwork is the kind "external_network".
var ExternalNetwork = &resource.Kind[*berthv1.ExternalNetwork]{
	Info: resource.Info{
		Name: "external_network", Description: "A physical network that provides outside access and floating IPs.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", Controllers: []string{"external_network"},
		Trusts:     []string{"namespaces"},
		SharedWith: "namespaces",
	},
	Example: &berthv1.ExternalNetwork{
		Physical: &berthv1.PhysicalNetwork{Name: "uplink"}, Subnets: []string{"203.0.113.0/24"}, Ranges: []string{"203.0.113.10-203.0.113.99"},
	},
	Validate: validateExternalNetwork,
	Refs:     func(*berthv1.ExternalNetwork) []resource.Ref { return []resource.Ref{NeedsOVN} },
	Columns: []resource.Column[*berthv1.ExternalNetwork]{
		{Title: "subnets", Value: func(n *berthv1.ExternalNetwork) string { return resource.Join(blocksOf(n)) }},
		{Title: "physical", Value: func(n *berthv1.ExternalNetwork) string { return formatPhysical(n.GetPhysical()) }},
		{Title: "namespaces", Value: func(n *berthv1.ExternalNetwork) string { return cmp.Or(resource.Join(n.GetNamespaces()), "all") }},
		{Title: "quota", Value: func(n *berthv1.ExternalNetwork) string { return fmt.Sprint(n.GetQuota()) }},
	},
	Details: []resource.Detail{{Title: "gateways", Field: "gateways"}},
}

func validateExternalNetwork(n *berthv1.ExternalNetwork) error {
	// The later checks take quadratic time, so the lengths come first.
	if err := cmp.Or(checkSizes("subnets", n.GetSubnets(), 30, 126), checkSubnets(n.GetSubnets(), n.GetRouterAddresses(), maxBlocks),
		resource.CheckLength("routed", len(n.GetRouted()), maxBlocks)); err != nil {
		return err
	}
	if err := cmp.Or(checkBlocks(n), checkRanges(tenantnet.Blocks(n), n.GetRanges()), checkPhysical(n.GetPhysical()), CheckNamespaces(n.GetNamespaces())); err != nil {
		return err
	}
	if n.GetPhysical().GetTrunk() {
		return resource.Invalid("physical.trunk", "an external network cannot be a trunk")
	}
	for _, s := range tenantnet.Blocks(n) {
		if inRanges(n, s.Router) {
			return resource.Invalid("ranges", "the ranges contain the upstream router %s", s.Router).WithRemedy("narrow the range, or set router_addresses")
		}
	}
	return nil
}

// CheckNamespaces checks the list of namespaces that a resource is shared with.
func CheckNamespaces(names []string) error {
	return resource.CheckList("namespaces", names, 1000, "use exact names", func(name string) error {
		if !tenantnet.IsNamespace(name) {
			return fmt.Errorf("invalid namespace %.80q", name)
		}
		return nil
	})
}

func inRanges(n *berthv1.ExternalNetwork, a netip.Addr) bool {
	return slices.ContainsFunc(n.GetRanges(), func(text string) bool {
		first, last, _ := tenantnet.ParseRange(text)
		return tenantnet.Range{First: first, Last: last}.Contains(a)
	})
}

func opensTo(n *berthv1.ExternalNetwork, namespace string) bool {
	return len(n.GetNamespaces()) == 0 || slices.Contains(n.GetNamespaces(), namespace)
}

// externalAddresses returns the addresses that a user of an external network has or requests.
func externalAddresses(r *berthv1.Resource) []netip.Addr {
	if r.GetKind() == "load_balancer" { // its floating IP has the address
		return nil
	}
	spec := r.GetSpec().GetFields()
	return resource.ParseAll(slices.Concat(resource.DetailValues(r, "external_addresses"), ownAddress(r), resource.StringsOf(spec["address"]), resource.StringsOf(spec["external_addresses"])))
}

// AdmitGateway refuses an external network, if one is named, that the namespace may not use.
func AdmitGateway(a resource.Admission, field, name string) error {
	if name == "" || opensTo(ExternalNetwork.Spec(a.Resource(ExternalNetwork.Ref("", name))), a.Ref.GetNamespace()) {
		return nil
	}
	return problem.New(problem.Denied, field, "namespace %q may not use external network %q", a.Ref.GetNamespace(), name).
		WithRemedy("choose one from berth get external_network, or ask an operator to add the namespace")
}

func admitExternalNetwork(a resource.Admission, n *berthv1.ExternalNetwork) error {
	if err := cmp.Or(admitPhysical(a, n.GetPhysical()), admitBlocks(a, n), AdmitRanges(a, PoolRanges(&berthv1.AddressPool{Ranges: n.GetRanges()}), "address_pool")); err != nil {
		return err
	}
	for r := range a.Others("", a.Ref) {
		if r.GetKind() == BGP.Name {
			if err := checkSpeakers(BGP.Spec(r), n); err != nil {
				return resource.Conflict("ranges", "%s would become invalid: %s", a.Describe(r), problem.From(err).Reason).WithRemedy("change or delete it first")
			}
			continue
		}
		if !opensTo(n, r.GetNamespace()) {
			return resource.Conflict("namespaces", "%s uses the network", a.Describe(r)).WithRemedy("change or delete it first")
		}
		for _, address := range externalAddresses(r) {
			if !inRanges(n, address) {
				return resource.Conflict("ranges", "%s has the address %s, which would be outside the ranges", a.Describe(r), address).WithRemedy("change or delete it first")
			}
		}
		var router *berthv1.Router
		switch r.GetKind() {
		case Network.Name:
			router = &berthv1.Router{Networks: []string{r.GetName()}, Gateway: a.Ref.GetName()}
		case Router.Name:
			router = Router.Spec(r)
		}
		if err := checkRouting(a, r.GetNamespace(), router, "subnets", blocksOf(n)); err != nil {
			return err
		}
	}
	return nil
}
