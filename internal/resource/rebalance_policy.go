package resource

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lazyregexp"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const rebalancePolicyKind = "rebalance_policy"

// RebalancePolicy is the kind "rebalance_policy".
var RebalancePolicy = &Kind[*berthv1.RebalancePolicy]{
	Info: Info{
		Name: rebalancePolicyKind, Description: "Continuous rebalancing of a node pool, by measured load or for waiting jobs.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "cluster-write", SpansNamespaces: true, Controllers: []string{rebalancePolicyKind},
	},
	Example:  &berthv1.RebalancePolicy{Goals: []string{berthv1.GoalLoad, berthv1.GoalWaiting}},
	Validate: validateRebalancePolicy,
	Admit:    admitRebalancePolicy,
	Needs:    func(*berthv1.RebalancePolicy) []Need { return []Need{{"node-write", "goals"}} },
	Columns: []Column[*berthv1.RebalancePolicy]{
		{"pool", func(s *berthv1.RebalancePolicy) string { return cmp.Or(s.GetPool(), "all") }},
		{"goals", func(s *berthv1.RebalancePolicy) string { return join(s.GetGoals()) }},
	},
	Details: []Detail{{"activity", "message"}},
}

// RebalanceStatus returns the details of a rebalance_policy's status.
func RebalanceStatus(r *berthv1.Resource) *berthv1.RebalanceStatus {
	status := &berthv1.RebalanceStatus{}
	_ = decode(r.GetStatus().GetDetails(), status, true) // a controller encoded it
	return status
}

var (
	nodePoolName   = lazyregexp.New(`^\S{1,128}$`)
	namespaceOrJob = lazyregexp.New(`^[a-z0-9-]{1,64}(/\S{1,256})?$`)
)

func validateRebalancePolicy(s *berthv1.RebalancePolicy) error {
	goals := []string{berthv1.GoalLoad, berthv1.GoalWaiting, berthv1.GoalConsolidate}
	for i, goal := range s.GetGoals() {
		if !slices.Contains(goals, goal) {
			return invalid("goals", "unknown goal %.80q", goal).WithRemedy("use %s", strings.Join(goals, ", "))
		}
		if slices.Contains(s.GetGoals()[:i], goal) {
			return invalid("goals", "the goal %q is listed twice", goal)
		}
	}
	switch margin := s.GetMarginPercent(); {
	case len(s.GetGoals()) == 0:
		return invalid("goals", "the policy has no goal").WithRemedy("use one or more of %s", strings.Join(goals, ", "))
	case s.GetMemoryPercent() > 0 && !s.Has(berthv1.GoalLoad):
		return invalid("memory_percent", "memory_percent applies only to the goal load")
	case s.GetCpuPercent() > 0 && margin >= s.GetCpuPercent(), s.GetMemoryPercent() > 0 && margin >= s.GetMemoryPercent():
		return invalid("margin_percent", "with a margin of %d, no node could receive an allocation", margin).WithRemedy("keep it below cpu_percent and memory_percent")
	case s.GetPeriod() != nil && s.GetCooldown().AsDuration() > s.GetPeriod().AsDuration():
		return invalid("cooldown", "the cooldown of %s exceeds the period of %s", s.GetCooldown().AsDuration(), s.GetPeriod().AsDuration()).WithRemedy("shorten cooldown or lengthen period")
	case s.GetPool() != "" && !nodePoolName.MatchString(s.GetPool()):
		return invalid("pool", "invalid pool name %.80q", s.GetPool())
	}
	const week = 7 * 24 * time.Hour
	return cmp.Or(
		checkPeriod("period", s.GetPeriod(), time.Second, week), checkPeriod("cooldown", s.GetCooldown(), time.Second, week),
		checkPeriod("interval", s.GetInterval(), time.Second, 24*time.Hour), checkPeriod("after", s.GetAfter(), time.Second, time.Hour),
		checkPeriod("timeout", s.GetTimeout(), time.Second, 24*time.Hour),
		checkLength("exclude", len(s.GetExclude()), 128), matchAll("exclude", namespaceOrJob, "default/db", s.GetExclude()...))
}

// admitRebalancePolicy keeps two policies from undoing each other's moves.
func admitRebalancePolicy(a Admission, s *berthv1.RebalancePolicy) error {
	everyPool := func(pool string) bool { return pool == "" || pool == "all" }
	for r := range a.Resources(rebalancePolicyKind, "") {
		pool := r.GetSpec().GetFields()["pool"].GetStringValue()
		if r.GetName() != a.Ref.GetName() && (pool == s.GetPool() || everyPool(pool) || everyPool(s.GetPool())) {
			return invalid("pool", "%s already rebalances some of these nodes", a.describe(r)).WithRemedy("give each policy its own pool, or change that policy")
		}
	}
	return nil
}
