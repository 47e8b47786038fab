package resource

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"strings"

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

// others iterates over the resources of a kind that refer to target, except for the admitted one.
func (a Admission) others(kind string, target *berthv1.ResourceRef) iter.Seq[*berthv1.Resource] {
	return func(yield func(*berthv1.Resource) bool) {
		for r := range a.ResourceUsers(target) {
			if (kind == "" || r.GetKind() == kind) && !a.admits(r) && !yield(r) {
				return
			}
		}
	}
}

// admits reports whether r is the admitted resource.
func (a Admission) admits(r *berthv1.Resource) bool {
	return r.GetName() == a.Ref.GetName() && r.GetNamespace() == a.Ref.GetNamespace() && r.GetKind() == a.Ref.GetKind()
}

// describe names another resource, unless it belongs to another tenant.
func (a Admission) describe(r *berthv1.Resource) string {
	switch r.GetNamespace() {
	case a.Ref.GetNamespace(), "":
		return fmt.Sprintf("%s %q", r.GetKind(), r.GetName())
	}
	if a.ByTenant {
		return "another namespace"
	}
	return fmt.Sprintf("%s %q in namespace %q", r.GetKind(), r.GetName(), r.GetNamespace())
}

// operatorOnly refuses a tenant's use of a setting.
func (a Admission) operatorOnly(field, setting string) error {
	if !a.ByTenant {
		return nil
	}
	return problem.New(problem.Denied, field, "a %s with %s needs the capability cluster-write", a.Ref.GetKind(), setting).WithRemedy("ask an operator to apply it")
}

// needsLevel refuses a new use of an existing field while servers of an older release may be running.
func (a Admission) needsLevel(level uint32, field, feature string) error {
	if a.FeatureLevel() >= level {
		return nil
	}
	return problem.New(problem.Unsupported, field, "%s needs feature level %d, and the cluster is at %d", feature, level, a.FeatureLevel()).
		WithRemedy("complete the upgrade of the servers first")
}

// Detail is a table column that shows a field of the status details.
type Detail struct{ Title, Field string }

// detail returns a string or a list of strings from a resource's status details.
func detail(r *berthv1.Resource, field string) []string {
	return stringsOf(r.GetStatus().GetDetails().GetFields()[field])
}

// stringsOf returns a string or a list of strings, without the empty ones.
func stringsOf(v *structpb.Value) (values []string) {
	for _, item := range append([]*structpb.Value{v}, v.GetListValue().GetValues()...) {
		if text := item.GetStringValue(); text != "" {
			values = append(values, text)
		}
	}
	return values
}

func join(values []string) string { return strings.Join(values, ",") }

func invalid(field, format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, field, format, args...)
}

func conflict(field, format string, args ...any) *problem.Error {
	return problem.New(problem.Conflict, field, format, args...)
}

// checkList checks a list's length and each element, and refuses duplicates.
func checkList(field string, list []string, limit int, remedy string, check func(string) error) error {
	if err := checkLength(field, len(list), limit); err != nil {
		return err
	}
	seen := map[string]bool{}
	for _, text := range list {
		if err := check(text); err != nil {
			return invalid(field, "%w", err).WithRemedy("%s", remedy)
		}
		if seen[text] {
			return invalid(field, "%.80q is listed twice", text)
		}
		seen[text] = true
	}
	return nil
}

func checkLength(field string, n, limit int) error {
	if n > limit {
		return invalid(field, "there are %d entries; the limit is %d", n, limit)
	}
	return nil
}

// checkNames checks references to other resources.
func checkNames(field string, limit int, names ...string) error {
	return checkList(field, names, limit, "use lower-case letters, digits and hyphens, without a namespace", func(name string) error {
		if !validName.MatchString(name) {
			return fmt.Errorf("invalid name %.80q", name)
		}
		return nil
	})
}

// checkOptionalName is like checkNames for one name that may be empty.
func checkOptionalName(field, name string) error { return checkNames(field, 1, cmp.Or(name, "unset")) }

// parses adapts a parser to checkList.
func parses[T any](parse func(string) (T, error)) func(string) error {
	return func(text string) error {
		_, err := parse(text)
		return err
	}
}

// refsTo returns references to the resources of a kind that have non-empty names.
func refsTo(kind string, names ...string) (refs []Ref) {
	for _, name := range names {
		if name != "" {
			refs = append(refs, Ref{kind, name})
		}
	}
	return refs
}
