package resource

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/internal/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DefaultAddressPool is the pool of the load balancers that name none.
const DefaultAddressPool = "default"

// AddressPool is the kind "address_pool".
var AddressPool = &Kind[*berthv1.AddressPool]{
	Info: Info{
		Name: "address_pool", Description: "Addresses on the nodes' network for load balancers.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SharedWith: "namespaces",
		Trusts: []string{"namespaces"},
	},
	Example:  &berthv1.AddressPool{Ranges: []string{"192.0.2.100-192.0.2.149"}},
	Validate: validateAddressPool,
	Columns: []Column[*berthv1.AddressPool]{
		{"ranges", func(p *berthv1.AddressPool) string { return abridge(p.GetRanges()) }},
		{"interface", (*berthv1.AddressPool).GetInterface},
		{"namespaces", func(p *berthv1.AddressPool) string { return cmp.Or(join(p.GetNamespaces()), "all") }},
		{"quota", func(p *berthv1.AddressPool) string { return fmt.Sprint(p.GetQuota()) }},
	},
}

var interfaceName = lazyregexp.New(`^[A-Za-z0-9][\w.-]{0,14}$`)

func validateAddressPool(p *berthv1.AddressPool) error {
	if p.GetInterface() != "" && !interfaceName.MatchString(p.GetInterface()) {
		return invalid("interface", "invalid interface name %.80q", p.GetInterface())
	}
	var seen []tenantnet.Range
	return cmp.Or(checkNamespaces(p.GetNamespaces()), checkList("ranges", p.GetRanges(), 64, `use "192.0.2.100-192.0.2.149" or "192.0.2.128/28"`, func(text string) error {
		r, err := parsePoolRange(text)
		switch {
		case err != nil:
			return err
		case slices.ContainsFunc(specialPrefixes, func(s netip.Prefix) bool { return s.Contains(r.First) || r.Contains(s.Addr()) }):
			return fmt.Errorf("range %s contains loopback, link-local, multicast or reserved addresses", text)
		case slices.ContainsFunc(seen, r.Overlaps):
			return fmt.Errorf("range %s overlaps another range", text)
		}
		seen = append(seen, r)
		return nil
	}))
}

// parsePoolRange parses a range, an address, or a CIDR, of which it omits the addresses that may be
// a subnet's own or its broadcast address.
func parsePoolRange(text string) (tenantnet.Range, error) {
	if !strings.Contains(text, "/") {
		first, last, ok := tenantnet.ParseRange(text)
		if !ok {
			return tenantnet.Range{}, fmt.Errorf("invalid range %.80q", text)
		}
		return tenantnet.Range{First: first, Last: last}, nil
	}
	p, err := tenantnet.ParsePrefix(text)
	switch {
	case err != nil:
		return tenantnet.Range{}, err
	case p.IsSingleIP():
		return tenantnet.Range{First: p.Addr(), Last: p.Addr()}, nil
	case p.Bits() == p.Addr().BitLen()-1:
		return tenantnet.Range{First: p.Addr(), Last: p.Addr().Next()}, nil
	}
	return tenantnet.Hosts(p), nil
}

// PoolRanges returns the ranges of a valid pool.
func PoolRanges(p *berthv1.AddressPool) (ranges []tenantnet.Range) {
	for _, text := range p.GetRanges() {
		r, _ := parsePoolRange(text)
		ranges = append(ranges, r)
	}
	return ranges
}

// StoredRanges returns the ranges of a stored pool or external network.
func StoredRanges(r *berthv1.Resource) []tenantnet.Range {
	return PoolRanges(&berthv1.AddressPool{Ranges: stringsOf(r.GetSpec().GetFields()["ranges"])})
}

// PoolContains reports whether an address is in a pool, which may be nil.
func PoolContains(p *berthv1.AddressPool, a netip.Addr) bool {
	return slices.ContainsFunc(PoolRanges(p), func(r tenantnet.Range) bool { return r.Contains(a) })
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
	return parseAll([]string{s.GetFields()["address"].GetStringValue(), s.GetFields()["ipv6_address"].GetStringValue()})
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
func CheckPoolUse(a Admission, name, field string, address netip.Addr) error {
	pool, namespace := AddressPool.Spec(a.Resource(AddressPool.Ref("", name))), a.Ref.GetNamespace()
	if !PoolOpen(pool, namespace) {
		return problem.New(problem.Denied, "address_pool", "namespace %q may not use address pool %q", namespace, name).
			WithRemedy("choose one from berth get address_pool, or ask an operator to add the namespace")
	}
	if address.IsValid() && !PoolContains(pool, address) {
		return conflict(field, "%s is outside address pool %q", address, name).WithRemedy("use an address in %s", abridge(pool.GetRanges()))
	}
	used := uint32(0)
	for other := range a.Resources(a.Ref.GetKind(), "") {
		addresses, uses := PoolClaims(other, name)
		if !uses || other.GetNamespace() == namespace && other.GetName() == a.Ref.GetName() {
			continue
		}
		if slices.Contains(addresses, address) {
			return conflict(field, "%s is used by %s", address, a.describe(other)).WithRemedy("remove %s to get a free one", field)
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
func implicitHolders(s State, name string) (holders []*berthv1.Resource) {
	for r := range s.Resources(LoadBalancer.Name, "") {
		if pool, _ := announced(r); pool == name && r.GetSpec().GetFields()["address_pool"].GetStringValue() != name {
			holders = append(holders, r)
		}
	}
	return holders
}

func admitAddressPool(a Admission, p *berthv1.AddressPool) error {
	if err := admitRanges(a, PoolRanges(p), AddressPool.Name, ExternalNetwork.Name); err != nil {
		return err
	}
	for r := range a.Resources(LoadBalancer.Name, "") {
		addresses, uses := PoolClaims(r, a.Ref.GetName())
		if uses && !PoolOpen(p, r.GetNamespace()) {
			return conflict("namespaces", "%s uses the pool", a.describe(r)).WithRemedy("change or delete it first")
		}
		for _, address := range addresses {
			if !PoolContains(p, address) {
				return conflict("ranges", "%s has the address %s, which would be outside the ranges", a.describe(r), address).WithRemedy("change or delete it first")
			}
		}
	}
	return nil
}

// admitRanges refuses ranges that overlap those of another resource of the kinds.
func admitRanges(a Admission, ranges []tenantnet.Range, kinds ...string) error {
	for _, kind := range kinds {
		for r := range a.Resources(kind, "") {
			taken := slices.Clip(r.GetSpec().GetFields()["ranges"].GetListValue().GetValues())
			for _, block := range r.GetSpec().GetFields()["routed"].GetListValue().GetValues() {
				if via := block.GetStructValue().GetFields()["via"]; via != nil {
					taken = append(taken, via)
				}
			}
			for _, v := range taken {
				if other, _ := parsePoolRange(v.GetStringValue()); r.Ref().Key() != a.Ref.Key() && slices.ContainsFunc(ranges, other.Overlaps) {
					return conflict("ranges", "the ranges overlap %s of %s", v.GetStringValue(), a.describe(r))
				}
			}
		}
	}
	return nil
}
