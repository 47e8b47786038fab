package scheduler

import (
	"math"
	"slices"
)

// A job within its namespace's quota reclaims before it preempts by priority. Otherwise a namespace
// that has borrowed nothing could pay for one that has. Each resource is reclaimed separately:
// borrowed CPUs do not entitle a job to the borrower's GPUs.

// stages returns the policies that a search tries in turn: reclaiming alone, if anything is
// borrowed, and then r.
func (t *Trial) stages(r preemptPolicy) []preemptPolicy {
	if !r.reclaim || r.reclaimOnly || !t.f.quotas.anyBorrowing() {
		return []preemptPolicy{r}
	}
	first := r
	first.reclaimOnly = true
	return []preemptPolicy{first, r}
}

// markReclaimed sets Reclaimed on the victims that the job's priority does not account for.
func (r *preemptPolicy) markReclaimed(victims []Holder) {
	for i := range victims {
		victims[i].Reclaimed = !r.outranks(&victims[i])
	}
}

// scarceOn returns the resources that keep a node from taking wanted instances of a group, even after
// its stopping allocations have exited. Only whether an amount is positive has a meaning. If all
// amounts suffice, the obstacle is unknown, and scarceOn returns everything that the group requests.
func (t *Trial) scarceOn(nodeID string, g *Group, wanted int) (scarce Use) {
	if slot, ok := t.f.slots[nodeID]; !ok || t.f.nodes[slot].usage == nil {
		return Use{}
	}
	each, free := g.LeastUse(), t.f.Free(nodeID)
	each.MemoryMiB -= g.req.OvercommittedMiB
	for _, h := range t.holdersOn(nodeID) {
		if h.Ending && !t.unavailable(&h) {
			free.Add(UseOf(h.Alloc.GetAssignment()))
		}
	}
	requested := []quotaResource{quotaCPU, quotaMemory, quotaDisk}
	for _, d := range g.req.Total.Devices {
		requested = append(requested, quotaResource{name: d.Kind, device: true})
	}
	requested = slices.DeleteFunc(requested, func(r quotaResource) bool { return r.of(&each) == 0 })
	fitting := uint64(math.MaxUint64)
	for _, r := range requested {
		fitting = min(fitting, r.of(&free)/r.of(&each))
	}
	if fitting >= uint64(wanted) {
		scarce = each
	}
	for _, r := range requested {
		if r.of(&free)/r.of(&each) == fitting && fitting < uint64(wanted) {
			r.add(&scarce, 1)
		}
	}
	scarce.addDevice("gpu", scarce.DevicesMilli["mig"]) // a MIG instance counts against the quota of GPUs
	// A quota of allocations stands in for the resources that have none.
	if _, owned := t.f.quotas.limits(g.Key.Namespace); !slices.ContainsFunc(owned, func(r quotaResource) bool { return r.of(&scarce) > 0 }) {
		scarce.Allocs = 1
	}
	return scarce
}

// scarceFor returns a function that applies scarceOn to a unit's nodes and all asks. Its first call
// for a node fixes the result.
func (t *Trial) scarceFor(asks []*Ask) func(victimUnit) Use {
	nodes := map[string]Use{}
	return func(u victimUnit) (all Use) {
		for i := range u {
			node := u[i].Alloc.GetNodeId()
			scarce, ok := nodes[node]
			if !ok {
				for _, ask := range asks {
					scarce.Add(t.scarceOn(node, ask.Group, ask.wanted()))
				}
				nodes[node] = scarce
			}
			all.Add(scarce)
		}
		return all
	}
}

// repays reports whether a namespace's allocations with the usage held may be reclaimed. They must
// hold a scarce resource that is borrowed, and no scarce device that is within the namespace's quota.
func (l *Ledger) repays(namespace string, held, borrowed, scarce *Use) (repays bool) {
	_, resources := l.limits(namespace)
	for _, r := range resources {
		switch {
		case r.of(held) == 0 || r.of(scarce) == 0:
		case r.of(borrowed) > 0:
			repays = true
		case r.device:
			return false
		}
	}
	return repays
}

// anyBorrowing reports whether any namespace currently uses borrowed quota.
func (l *Ledger) anyBorrowing() bool {
	for namespace, a := range l.accounts {
		if a.borrows && l.isBorrowing(namespace) {
			return true
		}
	}
	return false
}

// reclaims reports whether a plan that may also preempt by priority has victims in a borrowing namespace.
func (s *gangSearch) reclaims(plan *gangPlan) bool {
	return s.policy.reclaim && !s.policy.reclaimOnly &&
		slices.ContainsFunc(plan.units, func(u victimUnit) bool { return s.t.f.quotas.isBorrowing(u[0].Alloc.GetNamespace()) })
}
