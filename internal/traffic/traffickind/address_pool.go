package traffickind

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DefaultAddressPool is the pool of the load balancers that name none.
const DefaultAddressPool = "default"

// AddressPool is the kind "address_pool".
var AddressPool = &resource.Kind[*berthv1.AddressPool]{
	Info: resource.Info{
		Name: "address_pool", Description: "Addresses on the nodes' network for load balancers.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SharedWith: "namespaces",
		Trusts: []string{"namespaces"},
	},
	Example:  &berthv1.AddressPool{Ranges: []string{"192.0.2.100-192.0.2.149"}},
	Validate: validateAddressPool,
	Columns: []resource.Column[*berthv1.AddressPool]{
		{Title: "ranges", Value: func(p *berthv1.AddressPool) string { return resource.Abridge(p.GetRanges()) }},
		{Title: "interface", Value: (*berthv1.AddressPool).GetInterface},
		{Title: "namespaces", Value: func(p *berthv1.AddressPool) string { return cmp.Or(resource.Join(p.GetNamespaces()), "all") }},
		{Title: "quota", Value: func(p *berthv1.AddressPool) string { return fmt.Sprint(p.GetQuota()) }},
	},
}

var interfaceName = resource.Pattern(`^[A-Za-z0-9][\w.-]{0,14}$`)

func validateAddressPool(p *berthv1.AddressPool) error {
	if p.GetInterface() != "" && !interfaceName.MatchString(p.GetInterface()) {
		return resource.Invalid("interface", "invalid interface name %.80q", p.GetInterface())
	}
	var seen []tenantnet.Range
	return cmp.Or(networkkind.CheckNamespaces(p.GetNamespaces()), resource.CheckList("ranges", p.GetRanges(), 64, `use "192.0.2.100-192.0.2.149" or "192.0.2.128/28"`, func(text string) error {
		r, err := networkkind.ParsePoolRange(text)
		switch {
		case err != nil:
			return err
		case slices.ContainsFunc(networkkind.SpecialPrefixes, func(s netip.Prefix) bool { return s.Contains(r.First) || r.Contains(s.Addr()) }):
			return fmt.Errorf("range %s contains loopback, link-local, multicast or reserved addresses", text)
		case slices.ContainsFunc(seen, r.Overlaps):
			return fmt.Errorf("range %s overlaps another range", text)
		}
		seen = append(seen, r)
		return nil
	}))
}

// PoolContains reports whether an address is in a pool, which may be nil.
func PoolContains(p *berthv1.AddressPool, a netip.Addr) bool {
	return slices.ContainsFunc(networkkind.PoolRanges(p), func(r tenantnet.Range) bool { return r.Contains(a) })
}

// PoolOpen reports whether a pool exists and a namespace may use it.
func PoolOpen(p *berthv1.AddressPool, namespace string) bool {
	return p != nil && (len(p.GetNamespaces()) == 0 || slices.Contains(p.GetNamespaces(), namespace))
}

// announced returns the pool and the addresses in a load balancer's status.
func announced(r *berthv1.Resource) (pool string, addresses []netip.Addr) {
	a := r.GetStatus().GetDetails().GetFields()["announced"].GetStructValue()
	return a.GetFields()["pool"].GetStringValue(), addressPair(a)
}

// addressPair returns the addresses in a load balancer's spec, or in an AnnouncedAddress.
func addressPair(s *structpb.Struct) []netip.Addr {
	return resource.ParseAll([]string{s.GetFields()["address"].GetStringValue(), s.GetFields()["ipv6_address"].GetStringValue()})
}

// PoolClaims returns the addresses that a load balancer holds in a pool or requests from it, and
// whether it counts towards the pool's quota.
func PoolClaims(r *berthv1.Resource, pool string) (addresses []netip.Addr, uses bool) {
	if name, held := announced(r); name == pool {
		addresses, uses = held, true
	}
	if r.GetSpec().GetFields()["address_pool"].GetStringValue() == pool {
		addresses, uses = append(addresses, addressPair(r.GetSpec())...), true
	}
	return addresses, uses
}

// CheckPoolUse returns an error unless a load balancer may take an address from a pool. The zero
// address stands for any. field is the spec's field for the address.
func CheckPoolUse(a resource.Admission, name, field string, address netip.Addr) error {
	pool, namespace := AddressPool.Spec(a.Resource(AddressPool.Ref("", name))), a.Ref.GetNamespace()
	if !PoolOpen(pool, namespace) {
		return problem.New(problem.Denied, "address_pool", "namespace %q may not use address pool %q", namespace, name).
			WithRemedy("choose one from berth get address_pool, or ask an operator to add the namespace")
	}
	if address.IsValid() && !PoolContains(pool, address) {
		return resource.Conflict(field, "%s is outside address pool %q", address, name).WithRemedy("use an address in %s", resource.Abridge(pool.GetRanges()))
	}
	used := uint32(0)
	for other := range a.Resources(a.Ref.GetKind(), "") {
		addresses, uses := PoolClaims(other, name)
		if !uses || other.GetNamespace() == namespace && other.GetName() == a.Ref.GetName() {
			continue
		}
		if slices.Contains(addresses, address) {
			return resource.Conflict(field, "%s is used by %s", address, a.Describe(other)).WithRemedy("remove %s to get a free one", field)
		}
		if other.GetNamespace() == namespace {
			used++
		}
	}
	// Lowering the quota does not affect the load balancers that already use the pool.
	if _, uses := PoolClaims(a.Resource(a.Ref), name); !uses && used >= pool.GetQuota() {
		return problem.New(problem.Exhausted, "address_pool", "namespace %q has used its quota of %d in address pool %q", namespace, pool.GetQuota(), name).
			WithRemedy("add the routes to another load balancer, or ask an operator to raise the quota")
	}
	return nil
}

// implicitHolders returns the load balancers that hold an address of a pool without naming the pool.
func implicitHolders(s resource.State, name string) (holders []*berthv1.Resource) {
	for r := range s.Resources(LoadBalancer.Name, "") {
		if pool, _ := announced(r); pool == name && r.GetSpec().GetFields()["address_pool"].GetStringValue() != name {
			holders = append(holders, r)
		}
	}
	return holders
}

func admitAddressPool(a resource.Admission, p *berthv1.AddressPool) error {
	if err := networkkind.AdmitRanges(a, networkkind.PoolRanges(p), AddressPool.Name, networkkind.ExternalNetwork.Name); err != nil {
		return err
	}
	for r := range a.Resources(LoadBalancer.Name, "") {
		addresses, uses := PoolClaims(r, a.Ref.GetName())
		if uses && !PoolOpen(p, r.GetNamespace()) {
			return resource.Conflict("namespaces", "%s uses the pool", a.Describe(r)).WithRemedy("change or delete it first")
		}
		for _, address := range addresses {
			if !PoolContains(p, address) {
				return resource.Conflict("ranges", "%s has the address %s, which would be outside the ranges", a.Describe(r), address).WithRemedy("change or delete it first")
			}
		}
	}
	return nil
}
