package fleetkind

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const rebalancePolicyKind = "rebalance_policy"

// RebalancePolicy is the kind "rebalance_policy".
var RebalancePolicy = &resource.Kind[*berthv1.RebalancePolicy]{
	Info: resource.Info{
		Name: rebalancePolicyKind, Description: "Continuous rebalancing of a node pool, by measured load or for waiting jobs.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SpansNamespaces: true, Controllers: []string{rebalancePolicyKind},
	},
	Example:  &berthv1.RebalancePolicy{Goals: []string{berthv1.GoalLoad, berthv1.GoalWaiting}},
	Validate: validateRebalancePolicy,
	Admit:    admitRebalancePolicy,
	Needs: func(*berthv1.RebalancePolicy) []resource.Need {
		return []resource.Need{{Capability: "node-write", Field: "goals"}}
	},
	Columns: []resource.Column[*berthv1.RebalancePolicy]{
		{Title: "pool", Value: func(s *berthv1.RebalancePolicy) string { return cmp.Or(s.GetPool(), "all") }},
		{Title: "goals", Value: func(s *berthv1.RebalancePolicy) string { return resource.Join(s.GetGoals()) }},
	},
	Details: []resource.Detail{{Title: "activity", Field: "message"}},
}

// RebalanceStatus returns the details of a rebalance_policy's status.
func RebalanceStatus(r *berthv1.Resource) *berthv1.RebalanceStatus {
	return resource.Details(r, &berthv1.RebalanceStatus{})
}

var (
	nodePoolName   = resource.Pattern(`^\S{1,128}$`)
	namespaceOrJob = resource.Pattern(`^[a-z0-9-]{1,64}(/\S{1,256})?$`)
)

func validateRebalancePolicy(s *berthv1.RebalancePolicy) error {
	goals := []string{berthv1.GoalLoad, berthv1.GoalWaiting, berthv1.GoalConsolidate}
	for i, goal := range s.GetGoals() {
		if !slices.Contains(goals, goal) {
			return resource.Invalid("goals", "unknown goal %.80q", goal).WithRemedy("use %s", strings.Join(goals, ", "))
		}
		if slices.Contains(s.GetGoals()[:i], goal) {
			return resource.Invalid("goals", "the goal %q is listed twice", goal)
		}
	}
	switch margin := s.GetMarginPercent(); {
	case len(s.GetGoals()) == 0:
		return resource.Invalid("goals", "the policy has no goal").WithRemedy("use one or more of %s", strings.Join(goals, ", "))
	case s.GetMemoryPercent() > 0 && !s.Has(berthv1.GoalLoad):
		return resource.Invalid("memory_percent", "memory_percent applies only to the goal load")
	case s.GetCpuPercent() > 0 && margin >= s.GetCpuPercent(), s.GetMemoryPercent() > 0 && margin >= s.GetMemoryPercent():
		return resource.Invalid("margin_percent", "with a margin of %d, no node could receive an allocation", margin).WithRemedy("keep it below cpu_percent and memory_percent")
	case s.GetPeriod() != nil && s.GetCooldown().AsDuration() > s.GetPeriod().AsDuration():
		return resource.Invalid("cooldown", "the cooldown of %s exceeds the period of %s", s.GetCooldown().AsDuration(), s.GetPeriod().AsDuration()).WithRemedy("shorten cooldown or lengthen period")
	case s.GetPool() != "" && !nodePoolName.MatchString(s.GetPool()):
		return resource.Invalid("pool", "invalid pool name %.80q", s.GetPool())
	}
	const week = 7 * 24 * time.Hour
	return cmp.Or(
		resource.CheckPeriod("period", s.GetPeriod(), time.Second, week), resource.CheckPeriod("cooldown", s.GetCooldown(), time.Second, week),
		resource.CheckPeriod("interval", s.GetInterval(), time.Second, 24*time.Hour), resource.CheckPeriod("after", s.GetAfter(), time.Second, time.Hour),
		resource.CheckPeriod("timeout", s.GetTimeout(), time.Second, 24*time.Hour),
		resource.CheckLength("exclude", len(s.GetExclude()), 128), resource.MatchAll("exclude", namespaceOrJob, "default/db", s.GetExclude()...))
}

// admitRebalancePolicy keeps two policies from undoing each other's moves.
func admitRebalancePolicy(a resource.Admission, s *berthv1.RebalancePolicy) error {
	everyPool := func(pool string) bool { return pool == "" || pool == "all" }
	for r := range a.Resources(rebalancePolicyKind, "") {
		pool := r.GetSpec().GetFields()["pool"].GetStringValue()
		if r.GetName() != a.Ref.GetName() && (pool == s.GetPool() || everyPool(pool) || everyPool(s.GetPool())) {
			return resource.Invalid("pool", "%s already rebalances some of these nodes", a.Describe(r)).WithRemedy("give each policy its own pool, or change that policy")
		}
	}
	return nil
}
