package resource

import (
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Addresses maps the fields of a spec to addresses.
type Addresses map[string][]string

// Getter returns a stored resource, or nil.
type Getter func(*berthv1.ResourceRef) *berthv1.Resource

// Addressing describes the addresses that the cluster assigns to the resources of a kind.
type Addressing struct {
	// Sources are the spec's fields that select where the addresses come from.
	Sources []string
	// Held returns the addresses that a resource holds, under the fields that would fix them.
	Held func(r *berthv1.Resource, get Getter) Addresses
	// Keeps is set if the kind's controller does not follow HandsOver.
	Keeps bool
}

// PublicIPv4 returns the number of IPv4 addresses that a resource itself holds on external networks and in address
// pools. a may be nil.
func (a *Addressing) PublicIPv4(r *berthv1.Resource) (n int) {
	if a == nil || !slices.ContainsFunc(a.Sources, func(field string) bool { return field != "network" }) {
		return 0
	}
	for _, list := range a.Held(r, func(*berthv1.ResourceRef) *berthv1.Resource { return nil }) {
		for _, address := range ParseAll(list) {
			if address.Is4() {
				n++
			}
		}
	}
	return n
}

// Releases reports whether a new spec releases an address of a stored resource. a may be nil.
func (a *Addressing) Releases(stored *berthv1.Resource, spec *structpb.Struct, get Getter) bool {
	if a == nil || stored == nil {
		return false
	}
	old, next := stored.GetSpec().GetFields(), spec.GetFields()
	if slices.ContainsFunc(a.Sources, func(field string) bool { return !proto.Equal(old[field], next[field]) }) {
		return true
	}
	var held, requested []netip.Addr
	for field, list := range a.Held(stored, get) {
		held, requested = append(held, ParseAll(list)...), append(requested, ParseAll(StringsOf(next[field]))...)
	}
	return slices.ContainsFunc(requested, func(address netip.Addr) bool { return !slices.Contains(held, address) })
}

// Requested returns the addresses that a spec fixes.
func Requested(spec *structpb.Struct) (all []netip.Addr) {
	for _, field := range []string{"address", "addresses", "external_addresses", "ipv6_address", "virtual_addresses"} {
		all = append(all, ParseAll(StringsOf(spec.GetFields()[field]))...)
	}
	return all
}

// Requests reports whether a resource's spec fixes an address.
func Requests(r *berthv1.Resource, address netip.Addr) bool {
	return slices.Contains(Requested(r.GetSpec()), address)
}

// HandsOver reports whether a resource must release an address that it holds, because its spec stopped
// fixing it in the same log entry in which another began to. It scans all resources that have addresses.
func HandsOver(s State, r *berthv1.Resource, address netip.Addr) bool {
	if r.GetGeneration() < 2 || Requests(r, address) {
		return false
	}
	for _, kind := range Kinds() {
		if kind.About().Addressing == nil {
			continue
		}
		for other := range s.Resources(kind.About().Name, "") {
			if other.GetSpecRevision() == r.GetSpecRevision() && Requests(other, address) {
				return true
			}
		}
	}
	return false
}

// HandedOver returns the addresses for which HandsOver is true, until the status describes the new spec.
func HandedOver(s State, r *berthv1.Resource, held []netip.Addr) []netip.Addr {
	if r.GetStatus().GetObservedGeneration() == r.GetGeneration() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(held), func(a netip.Addr) bool { return !HandsOver(s, r, a) })
}

// Unfixes returns the addresses that a stored resource holds and fixes, and would keep although a new spec
// does not fix them. a may be nil.
func (a *Addressing) Unfixes(stored *berthv1.Resource, spec *structpb.Struct, get Getter) (all []netip.Addr) {
	if a == nil || a.Keeps || stored == nil || a.Releases(stored, spec, get) {
		return nil
	}
	for _, list := range a.Held(stored, get) {
		all = append(all, ParseAll(list)...)
	}
	return slices.DeleteFunc(all, func(held netip.Addr) bool {
		return !Requests(stored, held) || Requests(&berthv1.Resource{Spec: spec}, held)
	})
}

// ParseAll returns the valid addresses of a list, without their prefix lengths.
func ParseAll(list []string) (all []netip.Addr) {
	for _, text := range list {
		text, _, _ = strings.Cut(text, "/")
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a)
		}
	}
	return all
}

// HeldIn returns the Addressing of a kind whose spec and status have the addresses in fields of the same name.
func HeldIn(field string, sources ...string) *Addressing {
	return &Addressing{Sources: sources, Held: func(r *berthv1.Resource, _ Getter) Addresses { return Addresses{field: DetailValues(r, field)} }}
}

// OwnedDetail returns a field of the status details of a resource that r owns.
func OwnedDetail(r *berthv1.Resource, get Getter, kind, name, field string) []string {
	if owned := get(&berthv1.ResourceRef{Kind: kind, Namespace: r.GetNamespace(), Name: name}); owned.GetOwner() == r.AsOwner() {
		return DetailValues(owned, field)
	}
	return nil
}
