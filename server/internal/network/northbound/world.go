package northbound

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	egressrules "github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// world is the input of projections and traces: the replicated state, decoded on demand.
type world struct {
	view    *state.View
	cluster string
	ovn     *berthv1.OVN       // nil if tenant networks are not enabled
	egress  *egressrules.Rules // nil without an egress policy

	// The projector deletes entries that are out of date.
	spaces    map[string]*space
	externals map[string]*external
	gateways  map[string][]*berthv1.Node // by physical network
	routes    map[string][]route         // learned by BGP, by external network

	// A trace has neither.
	usage  *usage
	ledger *ledger
	// published are the nodes' published ports, which a trace looks up itself.
	published []berthv1.PortRange
}

func newWorld(view *state.View) *world {
	return &world{
		view: view, cluster: view.ClusterID(), ovn: networkkind.OVN.Spec(live(view.Resource(networkkind.OVN.Ref("", networkkind.OVN.FixedName)))),
		egress: egressRules(view),
		spaces: map[string]*space{}, externals: map[string]*external{}, gateways: map[string][]*berthv1.Node{}, routes: map[string][]route{},
	}
}

// live returns nil for a resource that is being deleted.
func live(r *berthv1.Resource) *berthv1.Resource {
	if r.GetDeleteTime() != nil {
		return nil
	}
	return r
}

// byAge returns resources from the oldest. The older one wins a conflict.
func byAge(resources iter.Seq[*berthv1.Resource]) []*berthv1.Resource {
	return slices.SortedStableFunc(resources, func(a, b *berthv1.Resource) int { return cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()) })
}

// detailsOf decodes a resource's status into m, and returns m.
func detailsOf[T proto.Message](r *berthv1.Resource, m T) T {
	if details := r.GetStatus().GetDetails(); details != nil {
		data, _ := protojson.Marshal(details)
		_ = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, m) // this package wrote it
	}
	return m
}

// external is an external network.
type external struct {
	resource *berthv1.Resource
	spec     *berthv1.ExternalNetwork
	subnets  []tenantnet.Subnet // including the routed blocks
}

// external returns an external network, or nil.
func (w *world) external(name string) *external {
	if e := w.externals[name]; e != nil {
		return e
	}
	r := live(w.view.Resource(networkkind.ExternalNetwork.Ref("", name)))
	if r == nil {
		return nil
	}
	spec := networkkind.ExternalNetwork.Spec(r)
	w.externals[name] = &external{r, spec, tenantnet.Blocks(spec)}
	return w.externals[name]
}

func (e *external) name() string { return e.resource.GetName() }

// subnetOf returns the subnet that contains an address.
func subnetOf(subnets []tenantnet.Subnet, a netip.Addr) (tenantnet.Subnet, bool) {
	return first(subnets, func(s tenantnet.Subnet) bool { return s.Prefix.Contains(a) })
}

func prefixesOf(subnets []tenantnet.Subnet) (prefixes []netip.Prefix) {
	for _, s := range subnets {
		prefixes = append(prefixes, s.Prefix)
	}
	return prefixes
}

// overlap returns a prefix of a that overlaps one of b.
func overlap(a, b []netip.Prefix) (netip.Prefix, bool) {
	return first(a, func(p netip.Prefix) bool { return slices.ContainsFunc(b, p.Overlaps) })
}

func contains(prefixes []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}

func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

func parseAddresses(texts ...string) (addresses []netip.Addr) {
	for _, text := range texts {
		if a, err := tenantnet.ParseAddress(text); err == nil {
			addresses = append(addresses, a)
		}
	}
	return addresses
}

func texts[T interface{ String() string }](values []T) (all []string) {
	for _, v := range values {
		all = append(all, v.String())
	}
	return all
}

// first returns the first element that satisfies f.
func first[T any](s []T, f func(T) bool) (found T, ok bool) {
	if i := slices.IndexFunc(s, f); i >= 0 {
		return s[i], true
	}
	return found, false
}

// sortedValues returns the values of a map in the order of their keys.
func sortedValues[T any](m map[string]T) (values []T) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		values = append(values, m[key])
	}
	return values
}
