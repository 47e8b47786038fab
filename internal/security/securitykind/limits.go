package securitykind

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits bounds one namespace, whoever the caller is.
var Limits = &resource.Kind[*berthv1.Limits]{
	Info: resource.Info{
		Name: "limits", Description: "Limits on the jobs and objects of the namespace with the same name.",
		Scope: resource.PerNamespace, Since: 3, Read: "read", Write: "cluster-write", Order: resource.First, Inherit: inheritLimits,
	},
	Example: &berthv1.Limits{
		MaxPriority: new(uint32(60)), NodePools: []string{"default"}, HostNetwork: new(false), StaticPorts: []string{"8000-8999"},
		MaxCount: map[string]string{"job": "100"},
	},
	Validate: validateLimits, Columns: limitsColumns,
}

// DefaultLimits bounds the callers that are not operators. Its example is what a new secured cluster gets.
var DefaultLimits = &resource.Kind[*berthv1.Limits]{
	Info: resource.Info{
		Name: "default_limits", Description: "Limits for callers without the capability cluster-write, where a namespace's own limits leave a field unset.",
		Scope: resource.Cluster, FixedName: "default", Since: 3, Read: "cluster-read", Write: "cluster-write", Order: resource.First, Inherit: inheritLimits,
		Persistent: true, // every tenant would become unlimited
	},
	Example: &berthv1.Limits{
		MaxPriority: new(uint32(50)), Preempt: new(false), StaticPorts: []string{"1024-65535"}, MaxMemoryPercent: new(uint32(200)),
		MaxSharePercent: new(uint32(50)), WholeNode: new(false), MaxPorts: new(uint32(16)), UnsizedVolumes: new(false),
		MinOomScoreAdj: new(int32(0)), MaxCount: map[string]string{"job": "10000", "volume": "16", "*": "1000"},
		MaxImageStorageMib: new(uint64(20 << 10)),
	},
	Validate: validateLimits, Columns: limitsColumns,
}

var limitsColumns = []resource.Column[*berthv1.Limits]{
	{Title: "priority", Value: func(l *berthv1.Limits) string { return optional(l.MaxPriority) }},
	{Title: "share %", Value: func(l *berthv1.Limits) string { return optional(l.MaxSharePercent) }},
	{Title: "preempt", Value: func(l *berthv1.Limits) string { return optional(l.Preempt) }},
	{Title: "pools", Value: func(l *berthv1.Limits) string { return strings.Join(l.GetNodePools(), ",") }},
	{Title: "drivers", Value: func(l *berthv1.Limits) string { return strings.Join(l.GetDrivers(), ",") }},
	{Title: "host network", Value: func(l *berthv1.Limits) string { return optional(l.HostNetwork) }},
	{Title: "static ports", Value: func(l *berthv1.Limits) string { return strings.Join(l.GetStaticPorts(), ",") }},
	{Title: "counts", Value: func(l *berthv1.Limits) string {
		var counts []string
		for _, kind := range slices.Sorted(maps.Keys(l.GetMaxCount())) {
			counts = append(counts, kind+"="+l.GetMaxCount()[kind])
		}
		return strings.Join(counts, ",")
	}},
}

// TenantLimits returns a namespace's limits completed with the defaults, or nil if neither exists.
// get returns a stored resource, or nil.
func TenantLimits(get func(*berthv1.ResourceRef) *berthv1.Resource, namespace string) *berthv1.Limits {
	return CompleteLimits(Limits.Spec(get(Limits.Ref("", namespace))), DefaultLimits.Spec(get(DefaultLimits.Ref("", DefaultLimits.FixedName))))
}

// CompleteLimits returns limits with the fields of own, and those of base that own omits. Either may be nil. The
// count for "*" also lowers those of the kinds that only base lists, but never raises them.
func CompleteLimits(own, base *berthv1.Limits) *berthv1.Limits {
	if own == nil || base == nil {
		return proto.CloneOf(cmp.Or(own, base))
	}
	limits := proto.CloneOf(base)
	for field := range own.ProtoReflect().Range {
		if !field.IsMap() { // Merge would append to a list, and mix the parts of two durations
			limits.ProtoReflect().Clear(field)
		}
	}
	if rest := MaxCount(own, "*"); rest != nil {
		maps.DeleteFunc(limits.GetMaxCount(), func(kind, _ string) bool { return *cmp.Or(MaxCount(base, kind), rest) >= *rest })
	}
	proto.Merge(limits, own)
	return limits
}

// inheritLimits keeps the stored bounds that a write omits. It does not keep a grant of the node's users, of networks
// or of nested containers, because deleting that line from a file must revoke it.
func inheritLimits(next, stored proto.Message) proto.Message {
	kept := proto.CloneOf(stored.(*berthv1.Limits))
	for _, grant := range []**bool{&kept.HostUsers, &kept.HostNetwork, &kept.NestedContainers} {
		if *grant != nil && **grant {
			*grant = nil
		}
	}
	if len(kept.GetNetworkModes()) > 0 {
		kept.NetworkModes = []string{"none"} // the defaults may grant more
	}
	return CompleteLimits(next.(*berthv1.Limits), kept)
}

// LimitsFor returns the limits that apply in a namespace to a tenant or to an operator, or nil.
func LimitsFor(get func(*berthv1.ResourceRef) *berthv1.Resource, namespace string, tenant bool) *berthv1.Limits {
	if tenant {
		return TenantLimits(get, namespace)
	}
	return Limits.Spec(get(Limits.Ref("", namespace)))
}

func optional[T any](value *T) string {
	if value == nil {
		return ""
	}
	return fmt.Sprint(*value)
}

func validateLimits(l *berthv1.Limits) error {
	if err := cmp.Or(validateNetworkModes(l), resource.CheckRunTimes(l.GetDefaultRunTime(), l.GetMaxRunTime())); err != nil {
		return err
	}
	for _, text := range l.GetStaticPorts() {
		if _, _, ok := portRange(text); !ok && text != "none" {
			return problem.New(problem.Invalid, "static_ports", "invalid port range %.80q", text).WithRemedy(`use a value such as "8080", "1024-65535" or "none"`)
		}
	}
	for _, domain := range l.GetDomains() {
		if err := resource.CheckHost(domain, false); err != nil {
			return resource.Invalid("domains", "%w", err).WithRemedy(`use a domain such as "shop.example.com", which includes its subdomains`)
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(l.GetMaxCount())) {
		if d := resource.Lookup(kind); (d == nil || d.About().Scope != resource.Namespaced) && !slices.Contains([]string{"job", "variable", "volume", "image", "*"}, kind) {
			return problem.New(problem.Invalid, "max_count", "%.80q is not a kind of object in a namespace", kind).
				WithRemedy(`use "job", "variable", "volume", "image", "*" or a kind of resource`)
		}
		if _, err := strconv.ParseUint(l.GetMaxCount()[kind], 10, 31); err != nil {
			return problem.New(problem.Invalid, "max_count", "the limit %.80q for %q is not a whole number", l.GetMaxCount()[kind], kind)
		}
	}
	return nil
}

func portRange(text string) (first, last uint64, ok bool) {
	low, high, isRange := strings.Cut(text, "-")
	if !isRange {
		high = low
	}
	first, lowErr := strconv.ParseUint(low, 10, 16)
	last, highErr := strconv.ParseUint(high, 10, 16)
	return first, last, lowErr == nil && highErr == nil && 0 < first && first <= last
}

// AllowsPort reports whether the limits allow a static port.
func AllowsPort(l *berthv1.Limits, port uint32) bool {
	return len(l.GetStaticPorts()) == 0 || slices.ContainsFunc(l.GetStaticPorts(), func(text string) bool {
		first, last, ok := portRange(text)
		return ok && first <= uint64(port) && uint64(port) <= last
	})
}

// MaxCount returns the largest number of objects of a kind, or nil if there is no limit.
func MaxCount(l *berthv1.Limits, kind string) *uint32 {
	n, err := strconv.ParseUint(cmp.Or(l.GetMaxCount()[kind], l.GetMaxCount()["*"]), 10, 31)
	if err != nil {
		return nil
	}
	return new(uint32(n))
}
