package scheduler

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/berthd/berth/scheduler/internal/victim"
)

// preemptPolicy describes which allocations a job may preempt.
type preemptPolicy struct {
	namespace, job string
	// priority is the job's priority. Victims must have a lower priority, unless they use borrowed
	// quota that is being reclaimed.
	priority uint32
	// maxVictimPriority is the highest priority that a search considers.
	maxVictimPriority uint32
	// ownNamespace restricts victims to the job's namespace. It is set if the job must borrow
	// quota. If a borrower could preempt the quota's owner, the owner would reclaim the capacity
	// in turn.
	ownNamespace bool
	// reclaim is set if the job is within its namespace's own quota. The job may then preempt
	// allocations of any priority that use borrowed quota.
	reclaim bool
	// reclaimOnly keeps the job from preempting by priority, except standby and best-effort work.
	reclaimOnly bool
}

// preemptPolicyOf returns the policy of a job that needs demand in addition to its namespace's usage.
func (f *Fleet) preemptPolicyOf(g *Group, priority uint32, demand *Use) preemptPolicy {
	if g.BestEffort() {
		priority = 0
	}
	r := preemptPolicy{namespace: g.Key.Namespace, job: g.Key.Job, priority: priority, maxVictimPriority: math.MaxUint32}
	if acc := f.quotas.accounts[r.namespace]; acc != nil && acc.limited {
		within := acc.within(demand)
		r.reclaim, r.ownNamespace = within && priority > 0, !within && acc.borrows
	}
	return r
}

func (r *preemptPolicy) sameJob(h *Holder) bool {
	return h.Alloc.GetNamespace() == r.namespace && h.Alloc.GetJob() == r.job
}

// outranks reports whether h may be preempted because of its priority.
func (r *preemptPolicy) outranks(h *Holder) bool {
	return h.Priority < r.priority && (!r.reclaimOnly || h.cost() == 0) && (!r.ownNamespace || h.Alloc.GetNamespace() == r.namespace)
}

// mayPreempt reports whether h is a preemption candidate. It does not check disruption budgets or
// the amount that the namespace of h has borrowed.
func (t *Trial) mayPreempt(r *preemptPolicy, h *Holder) bool {
	if h.Ending || h.Fixed || h.cost() > r.maxVictimPriority || r.sameJob(h) && !h.Standby {
		return false
	}
	return r.outranks(h) || r.reclaim && t.f.quotas.isBorrowing(h.Alloc.GetNamespace())
}

// A victimUnit is what one preemption stops: a single allocation, or all members of a gang.
type victimUnit []Holder

// unitOf returns the unit that h belongs to.
func (t *Trial) unitOf(h *Holder) victimUnit {
	if h.Gang == "" {
		return victimUnit{*h}
	}
	t.indexHolders()
	return slices.DeleteFunc(slices.Clone(t.gangs[h.Gang]), func(m Holder) bool { return t.removed[m.Alloc.GetId()] })
}

// unitsOf returns the distinct units of the holders.
func (t *Trial) unitsOf(holders []Holder) (units []victimUnit) {
	seen := map[string]bool{}
	for i := range holders {
		if h := &holders[i]; h.Gang == "" || !seen[h.Gang] {
			seen[h.Gang] = true
			units = append(units, t.unitOf(h))
		}
	}
	return units
}

func (u victimUnit) candidate() victim.Candidate {
	c := victim.Candidate{Losses: len(u), Created: math.MaxUint64}
	for i := range u {
		c.Priority, c.Created = max(c.Priority, u[i].cost()), min(c.Created, u[i].Alloc.GetCreateRevision())
		c.Weight += u[i].weight()
	}
	return c
}

func (u victimUnit) use() (use Use) {
	for i := range u {
		use.Add(UseOf(u[i].Alloc.GetAssignment()))
	}
	return use
}

func costOfUnits(units []victimUnit) victim.Cost {
	candidates, set := make([]victim.Candidate, len(units)), make([]int, len(units))
	for i, u := range units {
		candidates[i], set[i] = u.candidate(), i
	}
	return victim.CostOf(candidates, set)
}

// preemptBudget limits how much may be preempted in total. It tracks the disruption budgets of
// groups and the quota that namespaces have borrowed.
type preemptBudget struct {
	t        *Trial
	policy   *preemptPolicy
	budgets  map[GroupKey]int
	borrowed map[string]*Use
	// scarce returns the resources that the job lacks on a unit's nodes. It is called only for units
	// that the job does not outrank.
	scarce func(victimUnit) Use
}

func (t *Trial) newBudget(r *preemptPolicy, scarce func(victimUnit) Use) *preemptBudget {
	return &preemptBudget{t: t, policy: r, budgets: map[GroupKey]int{}, borrowed: map[string]*Use{}, scarce: scarce}
}

// load reads the limits that apply to u from the trial, unless they were read before.
func (a *preemptBudget) load(u victimUnit) {
	for i := range u {
		if key := groupOf(u[i].Alloc); u[i].Bounded && u[i].Up {
			if _, ok := a.budgets[key]; !ok {
				a.budgets[key] = a.t.budgetLeft(key)
			}
		}
	}
	if namespace := u[0].Alloc.GetNamespace(); !a.policy.outranks(&u[0]) && a.borrowed[namespace] == nil {
		leaving := victimUnit(a.t.stopping(namespace)).use()
		borrowed := a.t.f.quotas.reclaimable(a.policy.namespace, namespace)
		borrowed = borrowed.minus(&leaving)
		a.borrowed[namespace] = &borrowed
	}
}

// charge subtracts u from the budget. It reports false, and changes nothing, if u exceeds the
// budget. A unit is reclaimed whole if it holds a scarce resource that its namespace still
// borrows.
func (a *preemptBudget) charge(u victimUnit) bool {
	a.load(u)
	lost := map[GroupKey]int{}
	for i := range u {
		key := groupOf(u[i].Alloc)
		if u[i].Bounded && u[i].Up {
			lost[key]++
		}
		if u[i].Fixed || lost[key] > max(a.budgets[key], 0) {
			return false
		}
	}
	if namespace := u[0].Alloc.GetNamespace(); !a.policy.outranks(&u[0]) {
		use, scarce := u.use(), a.scarce(u)
		if !a.t.f.quotas.repays(namespace, &use, a.borrowed[namespace], &scarce) {
			return false
		}
		rest := a.borrowed[namespace].minus(&use)
		a.borrowed[namespace] = &rest
	}
	for key, n := range lost {
		a.budgets[key] -= n
	}
	return true
}

// covers reports whether all units may be preempted together, without charging them.
func (a *preemptBudget) covers(units []victimUnit) bool {
	rest := a.t.newBudget(a.policy, a.scarce)
	for _, u := range units {
		a.load(u)
	}
	maps.Copy(rest.budgets, a.budgets)
	maps.Copy(rest.borrowed, a.borrowed)
	// Only the last reclaimed unit may exceed the borrowed amount, so the largest is charged last.
	sorted := slices.SortedStableFunc(slices.Values(units), func(x, y victimUnit) int {
		return cmp.Compare(x.candidate().Weight, y.candidate().Weight)
	})
	return !slices.ContainsFunc(sorted, func(u victimUnit) bool { return !rest.charge(u) })
}
