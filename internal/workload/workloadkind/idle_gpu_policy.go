package workloadkind

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const idleGPUPolicyKind = "idle_gpu_policy"

// IdleGPUPolicy is the kind "idle_gpu_policy".
var IdleGPUPolicy = &resource.Kind[*berthv1.IdleGPUPolicy]{
	Info: resource.Info{
		Name: idleGPUPolicyKind, Description: "Warns about jobs that hold idle GPUs, and can stop them.",
		Scope: resource.Cluster, Since: 4, Read: "cluster-read", Write: "cluster-write", SpansNamespaces: true, Controllers: []string{idleGPUPolicyKind},
		Trusts: []string{"namespaces", "exclude", "exclude/"},
	},
	Example:  &berthv1.IdleGPUPolicy{StopAfter: durationpb.New(2 * time.Hour)},
	Validate: validateIdleGPUPolicy,
	Admit:    admitIdleGPUPolicy,
	Needs: func(s *berthv1.IdleGPUPolicy) []resource.Need {
		if s.GetStopAfter() == nil {
			return nil
		}
		return []resource.Need{{Capability: "submit", Field: "stop_after"}} // in every namespace, like berth job stop
	},
	Columns: []resource.Column[*berthv1.IdleGPUPolicy]{
		{Title: "namespaces", Value: func(s *berthv1.IdleGPUPolicy) string { return cmp.Or(resource.Join(s.GetNamespaces()), "all") }},
		{Title: "warn after", Value: func(s *berthv1.IdleGPUPolicy) string { return s.GetWarnAfter().AsDuration().String() }},
		{Title: "stop after", Value: func(s *berthv1.IdleGPUPolicy) string {
			if s.GetStopAfter() == nil {
				return "never"
			}
			return s.GetStopAfter().AsDuration().String()
		}},
	},
	Details: []resource.Detail{{Title: "warned", Field: "warned"}},
}

// IdleGPUStatus returns the details of an idle_gpu_policy's status.
func IdleGPUStatus(r *berthv1.Resource) *berthv1.IdleGPUStatus {
	return resource.Details(r, &berthv1.IdleGPUStatus{})
}

var trustedNamespaceOrJob = resource.Pattern(`^` + tenancy.NamePattern + `(/\S{1,256})?$`)

func validateIdleGPUPolicy(s *berthv1.IdleGPUPolicy) error {
	if warn, stop := s.GetWarnAfter().AsDuration(), s.GetStopAfter().AsDuration(); s.GetStopAfter() != nil && stop <= warn {
		return resource.Invalid("stop_after", "stop_after of %s does not exceed warn_after of %s", stop, warn).WithRemedy("leave the owner time to react")
	}
	if s.GetStopServices() && s.GetStopAfter() == nil {
		return resource.Invalid("stop_services", "stop_services needs stop_after")
	}
	const week = 7 * 24 * time.Hour
	return cmp.Or(
		resource.CheckPeriod("warn_after", s.GetWarnAfter(), time.Second, week), resource.CheckPeriod("stop_after", s.GetStopAfter(), time.Second, week),
		resource.CheckLength("namespaces", len(s.GetNamespaces()), 128), resource.MatchAll("namespaces", resource.TrustedNamespace, "research", s.GetNamespaces()...),
		resource.CheckLength("exclude", len(s.GetExclude()), 128), resource.MatchAll("exclude", trustedNamespaceOrJob, "default/notebook", s.GetExclude()...))
}

// admitIdleGPUPolicy gives each namespace at most one policy.
func admitIdleGPUPolicy(a resource.Admission, s *berthv1.IdleGPUPolicy) error {
	for r := range a.Resources(idleGPUPolicyKind, "") {
		if r.GetName() == a.Ref.GetName() {
			continue
		}
		listed := r.GetSpec().GetFields()["namespaces"].GetListValue().GetValues()
		if len(listed)+len(s.GetNamespaces()) == 0 {
			return resource.Invalid("namespaces", "%s already covers all namespaces", a.Describe(r)).WithRemedy("list the namespaces of this policy, or change that one")
		}
		for _, namespace := range listed {
			if name := namespace.GetStringValue(); slices.Contains(s.GetNamespaces(), name) && !tenancy.IsRetired(name) {
				return resource.Invalid("namespaces", "%s already lists namespace %s", a.Describe(r), name).WithRemedy("remove it from one of the policies")
			}
		}
	}
	return nil
}
