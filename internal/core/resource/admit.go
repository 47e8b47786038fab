package resource

import (
	"fmt"
	"iter"
	"net/netip"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// State is the part of the replicated state that Kind.Admit reads.
type State interface {
	Resource(ref *berthv1.ResourceRef) *berthv1.Resource
	Resources(kind, namespace string) iter.Seq[*berthv1.Resource]
	ResourceUsers(ref *berthv1.ResourceRef) iter.Seq[*berthv1.Resource]
	Ports(namespace, network string) iter.Seq[*berthv1.NetworkPort]
	PortAt(namespace, network string, address netip.Addr) *berthv1.NetworkPort
	VirtualIPAt(namespace, network string, address netip.Addr) *berthv1.Resource
	Node(id string) *berthv1.Node
	FeatureLevel() uint32
}

// Admission is the context of a new or changed spec.
type Admission struct {
	State
	Ref *berthv1.ResourceRef
	// ByTenant is set if the caller lacks the capability cluster-write.
	ByTenant bool
}

// Admits implements Definition.
func (k *Kind[T]) Admits(a Admission, spec *structpb.Struct) error {
	if k.Admit == nil {
		return nil
	}
	return k.Admit(a, k.Spec(&berthv1.Resource{Spec: spec}))
}

// Others iterates over the resources of a kind that refer to target, except for the admitted one.
func (a Admission) Others(kind string, target *berthv1.ResourceRef) iter.Seq[*berthv1.Resource] {
	return func(yield func(*berthv1.Resource) bool) {
		for r := range a.ResourceUsers(target) {
			if (kind == "" || r.GetKind() == kind) && !a.IsAdmitted(r) && !yield(r) {
				return
			}
		}
	}
}

// IsAdmitted reports whether r is the admitted resource.
func (a Admission) IsAdmitted(r *berthv1.Resource) bool {
	return r.GetName() == a.Ref.GetName() && r.GetNamespace() == a.Ref.GetNamespace() && r.GetKind() == a.Ref.GetKind()
}

// Describe names another resource, unless it belongs to another tenant.
func (a Admission) Describe(r *berthv1.Resource) string {
	switch r.GetNamespace() {
	case a.Ref.GetNamespace(), "":
		return fmt.Sprintf("%s %q", r.GetKind(), r.GetName())
	}
	if a.ByTenant {
		return "another namespace"
	}
	return fmt.Sprintf("%s %q in namespace %q", r.GetKind(), r.GetName(), r.GetNamespace())
}

// OperatorOnly refuses a tenant's use of a setting.
func (a Admission) OperatorOnly(field, setting string) error {
	if !a.ByTenant {
		return nil
	}
	return problem.New(problem.Denied, field, "a %s with %s needs the capability cluster-write", a.Ref.GetKind(), setting).WithRemedy("ask an operator to apply it")
}

// NeedsLevel refuses a new use of an existing field while servers of an older release may be running.
func (a Admission) NeedsLevel(level uint32, field, feature string) error {
	if a.FeatureLevel() >= level {
		return nil
	}
	return problem.New(problem.Unsupported, field, "%s needs feature level %d, and the cluster is at %d", feature, level, a.FeatureLevel()).
		WithRemedy("complete the upgrade of the servers first")
}

// RefsTo returns references to the resources of a kind that have non-empty names.
func RefsTo(kind string, names ...string) (refs []Ref) {
	for _, name := range names {
		if name != "" {
			refs = append(refs, Ref{kind, name})
		}
	}
	return refs
}
