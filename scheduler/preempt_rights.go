package scheduler

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/berthd/berth/scheduler/internal/victim"
)

// rights describes which allocations a job may preempt.
type rights struct {
	namespace, job string
	// priority is the job's. Victims have a lower one, unless they are reclaimed.
	priority uint32
	// ceiling is the highest priority that a search considers.
	ceiling uint32
	// ownNamespace is set if the job must borrow quota. If it could preempt an owner, the owner
	// would reclaim the capacity in turn.
	ownNamespace bool
	// reclaim is set if the job is within its namespace's own quota. It may then preempt
	// borrowed capacity of any priority.
	reclaim bool
}

// rightsOf returns the rights of a job that needs demand in addition to its namespace's usage.
func (f *Fleet) rightsOf(g *Group, priority uint32, demand *Use) rights {
	r := rights{namespace: g.Key.Namespace, job: g.Key.Job, priority: priority, ceiling: math.MaxUint32}
	if acc := f.quotas.accounts[r.namespace]; acc != nil && acc.limited {
		within := acc.within(demand)
		r.reclaim, r.ownNamespace = within && priority > 0, !within && acc.borrows
	}
	return r
}

func (r *rights) sameJob(h *Holder) bool {
	return h.Alloc.GetNamespace() == r.namespace && h.Alloc.GetJob() == r.job
}

// outranks reports whether h may be preempted because of its priority.
func (r *rights) outranks(h *Holder) bool {
	return h.Priority < r.priority && (!r.ownNamespace || h.Alloc.GetNamespace() == r.namespace)
}

// mayPreempt reports whether h is a candidate, apart from disruption budgets and from how much
// its namespace has borrowed.
func (t *Trial) mayPreempt(r *rights, h *Holder) bool {
	if h.Ending || h.Fixed || h.Priority > r.ceiling || r.sameJob(h) {
		return false
	}
	return r.outranks(h) || r.reclaim && t.f.quotas.borrowing(h.Alloc.GetNamespace())
}

// A victimUnit is what one preemption stops: a single allocation, or all members of a gang.
type victimUnit []Holder

// unitOf returns the unit that h belongs to.
func (t *Trial) unitOf(h *Holder) victimUnit {
	if h.Gang == "" {
		return victimUnit{*h}
	}
	t.indexHolders()
	return slices.DeleteFunc(slices.Clone(t.gangs[h.Gang]), func(m Holder) bool { return t.gone[m.Alloc.GetId()] })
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
		c.Priority, c.Created = max(c.Priority, u[i].Priority), min(c.Created, u[i].Alloc.GetCreateRevision())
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

// allowance is how much may be preempted in total: the disruption budgets of groups, and what
// namespaces have borrowed.
type allowance struct {
	t        *Trial
	rights   *rights
	budgets  map[GroupKey]int
	borrowed map[string]*Use
}

func (t *Trial) allowance(r *rights) *allowance {
	return &allowance{t: t, rights: r, budgets: map[GroupKey]int{}, borrowed: map[string]*Use{}}
}

// load reads the limits that apply to u from the trial, unless they were read before.
func (a *allowance) load(u victimUnit) {
	for i := range u {
		if key := groupOf(u[i].Alloc); u[i].Bounded && u[i].Up {
			if _, known := a.budgets[key]; !known {
				a.budgets[key] = a.t.budgetLeft(key)
			}
		}
	}
	if namespace := u[0].Alloc.GetNamespace(); !a.rights.outranks(&u[0]) && a.borrowed[namespace] == nil {
		leaving := victimUnit(a.t.stopping(namespace)).use()
		borrowed := a.t.f.quotas.reclaimable(a.rights.namespace, namespace)
		borrowed = borrowed.minus(&leaving)
		a.borrowed[namespace] = &borrowed
	}
}

// take charges u to the allowance. It reports false, and charges nothing, if u exceeds it. A
// unit is reclaimed whole if its namespace still borrows any resource that the unit holds.
func (a *allowance) take(u victimUnit) bool {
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
	if namespace := u[0].Alloc.GetNamespace(); !a.rights.outranks(&u[0]) {
		use := u.use()
		if !a.borrowed[namespace].overlaps(&use) {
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
func (a *allowance) covers(units []victimUnit) bool {
	rest := a.t.allowance(a.rights)
	for _, u := range units {
		a.load(u)
	}
	maps.Copy(rest.budgets, a.budgets)
	maps.Copy(rest.borrowed, a.borrowed)
	// Only the last reclaimed unit may exceed what is borrowed, so the largest goes last.
	sorted := slices.SortedStableFunc(slices.Values(units), func(x, y victimUnit) int {
		return cmp.Compare(x.candidate().Weight, y.candidate().Weight)
	})
	return !slices.ContainsFunc(sorted, func(u victimUnit) bool { return !rest.take(u) })
}
