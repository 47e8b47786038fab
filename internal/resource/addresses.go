package resource

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/tenantnet"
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
		for _, address := range parseAll(list) {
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
		held, requested = append(held, parseAll(list)...), append(requested, parseAll(stringsOf(next[field]))...)
	}
	return slices.ContainsFunc(requested, func(address netip.Addr) bool { return !slices.Contains(held, address) })
}

// Requested returns the addresses that a spec fixes.
func Requested(spec *structpb.Struct) (all []netip.Addr) {
	for _, field := range []string{"address", "addresses", "external_addresses", "ipv6_address", "virtual_addresses"} {
		all = append(all, parseAll(stringsOf(spec.GetFields()[field]))...)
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
		all = append(all, parseAll(list)...)
	}
	return slices.DeleteFunc(all, func(held netip.Addr) bool {
		return !Requests(stored, held) || Requests(&berthv1.Resource{Spec: spec}, held)
	})
}

// parseAll returns the valid addresses of a list, without their prefix lengths.
func parseAll(list []string) (all []netip.Addr) {
	for _, text := range list {
		text, _, _ = strings.Cut(text, "/")
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a)
		}
	}
	return all
}

// heldIn returns the Addressing of a kind whose spec and status have the addresses in fields of the same name.
func heldIn(field string, sources ...string) *Addressing {
	return &Addressing{Sources: sources, Held: func(r *berthv1.Resource, _ Getter) Addresses { return Addresses{field: detail(r, field)} }}
}

// ownedDetail returns a field of the status details of a resource that r owns.
func ownedDetail(r *berthv1.Resource, get Getter, kind, name, field string) []string {
	if owned := get(&berthv1.ResourceRef{Kind: kind, Namespace: r.GetNamespace(), Name: name}); owned.GetOwner() == r.AsOwner() {
		return detail(owned, field)
	}
	return nil
}

// checkOnePerFamily checks a list of at most one IPv4 and one IPv6 address.
func checkOnePerFamily(field string, list []string) error {
	if err := checkList(field, list, 2, "use an address without a prefix length", parses(tenantnet.ParseAddress)); err != nil {
		return err
	}
	if all := parseAll(list); len(all) == 2 && all[0].Is4() == all[1].Is4() {
		return invalid(field, "both addresses are of the same family").WithRemedy("use at most one IPv4 and one IPv6 address")
	}
	return nil
}

// checkGatewayAddresses checks the field external_addresses of a router or a network.
func checkGatewayAddresses(gateway string, list []string) error {
	if gateway == "" && len(list) > 0 {
		return invalid("external_addresses", "external_addresses needs a gateway").WithRemedy("set gateway, or remove external_addresses")
	}
	return checkOnePerFamily("external_addresses", list)
}

// admitExternalAddresses refuses fixed addresses that an external network cannot assign to the admitted resource.
func admitExternalAddresses(a Admission, field, network string, list ...string) error {
	external := a.Resource(ExternalNetwork.Ref("", network))
	if external == nil {
		return nil
	}
	for _, address := range parseAll(list) {
		if spec := ExternalNetwork.Spec(external); !inRanges(spec, address) {
			return conflict(field, "%s is outside the ranges of external network %q", address, network).WithRemedy("use an address in %s", join(spec.GetRanges()))
		}
		for r := range a.others("", external.Ref()) {
			if slices.Contains(externalAddresses(r), address) {
				return conflict(field, "%s is used by %s", address, a.describe(r)).WithRemedy("remove %s to get a free one", field)
			}
		}
	}
	return nil
}

// admitGatewayAddresses checks the gateway of a router or a network, and its fixed addresses.
func admitGatewayAddresses(a Admission, gateway string, list []string) error {
	return cmp.Or(admitGateway(a, "gateway", gateway), admitExternalAddresses(a, "external_addresses", gateway, list...))
}
