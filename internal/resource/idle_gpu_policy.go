package resource

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/internal/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const idleGPUPolicyKind = "idle_gpu_policy"

// IdleGPUPolicy is the kind "idle_gpu_policy".
var IdleGPUPolicy = &Kind[*berthv1.IdleGPUPolicy]{
	Info: Info{
		Name: idleGPUPolicyKind, Description: "Warns about jobs that hold idle GPUs, and can stop them.",
		Scope: Cluster, Since: 4, Read: "cluster-read", Write: "cluster-write", SpansNamespaces: true, Controllers: []string{idleGPUPolicyKind},
		Trusts: []string{"namespaces", "exclude", "exclude/"},
	},
	Example:  &berthv1.IdleGPUPolicy{StopAfter: durationpb.New(2 * time.Hour)},
	Validate: validateIdleGPUPolicy,
	Admit:    admitIdleGPUPolicy,
	Needs: func(s *berthv1.IdleGPUPolicy) []Need {
		if s.GetStopAfter() == nil {
			return nil
		}
		return []Need{{"submit", "stop_after"}} // in every namespace, like berth job stop
	},
	Columns: []Column[*berthv1.IdleGPUPolicy]{
		{"namespaces", func(s *berthv1.IdleGPUPolicy) string { return cmp.Or(join(s.GetNamespaces()), "all") }},
		{"warn after", func(s *berthv1.IdleGPUPolicy) string { return s.GetWarnAfter().AsDuration().String() }},
		{"stop after", func(s *berthv1.IdleGPUPolicy) string {
			if s.GetStopAfter() == nil {
				return "never"
			}
			return s.GetStopAfter().AsDuration().String()
		}},
	},
	Details: []Detail{{"warned", "warned"}},
}

// IdleGPUStatus returns the details of an idle_gpu_policy's status.
func IdleGPUStatus(r *berthv1.Resource) *berthv1.IdleGPUStatus {
	status := &berthv1.IdleGPUStatus{}
	_ = decode(r.GetStatus().GetDetails(), status, true) // a controller encoded it
	return status
}

var trustedNamespaceOrJob = lazyregexp.New(`^` + tenancy.NamePattern + `(/\S{1,256})?$`)

func validateIdleGPUPolicy(s *berthv1.IdleGPUPolicy) error {
	if warn, stop := s.GetWarnAfter().AsDuration(), s.GetStopAfter().AsDuration(); s.GetStopAfter() != nil && stop <= warn {
		return invalid("stop_after", "stop_after of %s does not exceed warn_after of %s", stop, warn).WithRemedy("leave the owner time to react")
	}
	if s.GetStopServices() && s.GetStopAfter() == nil {
		return invalid("stop_services", "stop_services needs stop_after")
	}
	const week = 7 * 24 * time.Hour
	return cmp.Or(
		checkPeriod("warn_after", s.GetWarnAfter(), time.Second, week), checkPeriod("stop_after", s.GetStopAfter(), time.Second, week),
		checkLength("namespaces", len(s.GetNamespaces()), 128), matchAll("namespaces", trustedNamespace, "research", s.GetNamespaces()...),
		checkLength("exclude", len(s.GetExclude()), 128), matchAll("exclude", trustedNamespaceOrJob, "default/notebook", s.GetExclude()...))
}

// admitIdleGPUPolicy gives each namespace at most one policy.
func admitIdleGPUPolicy(a Admission, s *berthv1.IdleGPUPolicy) error {
	for r := range a.Resources(idleGPUPolicyKind, "") {
		if r.GetName() == a.Ref.GetName() {
			continue
		}
		listed := r.GetSpec().GetFields()["namespaces"].GetListValue().GetValues()
		if len(listed)+len(s.GetNamespaces()) == 0 {
			return invalid("namespaces", "%s already covers all namespaces", a.describe(r)).WithRemedy("list the namespaces of this policy, or change that one")
		}
		for _, namespace := range listed {
			if name := namespace.GetStringValue(); slices.Contains(s.GetNamespaces(), name) && !tenancy.IsRetired(name) {
				return invalid("namespaces", "%s already lists namespace %s", a.describe(r), name).WithRemedy("remove it from one of the policies")
			}
		}
	}
	return nil
}
