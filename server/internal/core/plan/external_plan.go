package plan

import (
	"errors"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// planExecutor executes one plan of an external scheduler.
type planExecutor struct {
	l   *Loop
	j   *job
	o   *jobOffer
	r   *request
	out *berthv1.SubmitPlanResponse
	// forGroup is the group that preemptions are attributed to: the first group with unplaced
	// instances.
	forGroup string
}

// tentative is a placement that is in the fleet but has not been proposed.
type tentative struct {
	at    int // position in the plan
	set   *askSet
	ask   reconcile.Ask
	index uint32
	p     scheduler.Placement
}

// executePlan validates a plan and proposes the parts that fit. The request is answered when they
// have committed.
func (l *Loop) executePlan(j *job, b *batch, r *request, now time.Time) {
	o := j.offer
	c := &planExecutor{l: l, j: j, o: o, r: r, out: &berthv1.SubmitPlanResponse{}, forGroup: o.asks[0].name()}
	r.outcome = &Outcome{Response: c.out, allocs: map[string]int{}}
	for range r.plan.Placements {
		c.out.Placements = append(c.out.Placements, &berthv1.PlacementResult{})
	}
	b.flush()
	first := len(b.full)
	w := &work{spec: o.spec, result: reconcile.Result{Groups: o.groups}, outcomes: map[string]*berthv1.GroupOutcome{}, evalID: o.evalID, trigger: o.trigger, evals: j.evals}
	if stored := l.view.Job(j.key.namespace, j.key.name); stored != nil {
		w.result.Status = reconcile.Status{Status: stored.GetStatus(), Reason: stored.GetStatusReason()}
	}
	for _, g := range o.groups {
		w.outcomes[g.GetGroup()] = g
	}
	j.evals, j.work = nil, w
	l.protectQueue(new(l.rank(j, nil)), now)
	access := l.access(j, nil, true)
	l.withAccess(access, func() { c.applyPlacements(b) })
	for _, p := range c.out.GetPlacements() {
		l.noteOvertaking(access, p.GetCommitted().GetNodeId())
	}
	c.applyStops(b)
	if !w.proposed {
		j.evals, j.work = w.evals, nil // nothing to propose
		c.finish()
		r.answer(nil)
		return
	}
	if c.finish(); c.out.GetDone() {
		l.recordResult(j, b, now)
		l.offers.external.Withdraw(j.key.namespace, j.key.name, "everything is placed")
		j.offer = nil
	} else {
		b.updateJobStatus(j)
		j.evals = append(w.evals, j.evals...)
		l.offers.publish(j)
	}
	j.work = nil
	b.flush()
	for _, e := range b.full[first:] {
		e.plan.Scheduler, e.request = r.plan.Scheduler, r
		r.entries++
	}
}

// finish adds the remaining instances to the response.
func (c *planExecutor) finish() {
	c.out.Done = c.o.remaining() == 0
	c.out.Wanted, c.out.More = c.o.wanted()
}

func (c *planExecutor) setConflict(at int, x *berthv1.PlanConflict) {
	c.out.Placements[at].Result = &berthv1.PlacementResult_Conflict{Conflict: x}
}

// applyPlacements processes the plan's placements, one atomic set at a time.
func (c *planExecutor) applyPlacements(b *batch) {
	sets, order := map[string][]int{}, []string{}
	for at, p := range c.r.plan.Placements {
		key := ""
		switch set, _ := c.o.find(p); {
		case c.r.plan.Atomic || c.o.spec.GetGang():
			key = "all"
		case set != nil && c.o.gangSize(set) > 0:
			key = "group " + p.GetGroup()
		default:
			c.propose(b, c.try([]int{at}), false)
			continue
		}
		if sets[key] == nil {
			order = append(order, key)
		}
		sets[key] = append(sets[key], at)
	}
	for _, key := range order {
		if fitted := c.tryAtomic(sets[key]); fitted != nil {
			b.flush()
			c.propose(b, fitted, true)
		}
	}
}

// tryAtomic tries an atomic set of placements. It returns nil unless all of them fit.
func (c *planExecutor) tryAtomic(positions []int) []tentative {
	fitted := c.try(positions)
	missing := 0
	if len(fitted) == len(positions) {
		seen := map[*askSet]bool{}
		for _, t := range fitted {
			if gang := c.o.gangSize(t.set); !seen[t.set] && gang > c.countInGang(t.set, fitted) {
				missing = gang
			}
			seen[t.set] = true
		}
		if missing == 0 {
			return fitted
		}
	}
	for _, t := range fitted {
		c.l.fleet.Undo(t.set.group, t.p)
		if missing > 0 {
			c.setConflict(t.at, conflict(berthv1.PlanConflict_together, problem.Conflict, "placements",
				"the plan places only %d of the gang's %d instances", len(fitted), missing))
			continue
		}
		c.setConflict(t.at, conflict(berthv1.PlanConflict_together, problem.Conflict, "placements", "another placement of the same atomic set has a conflict"))
	}
	return nil
}

// countInGang counts the tentative placements that belong to an ask set's gang.
func (c *planExecutor) countInGang(set *askSet, fitted []tentative) (n int) {
	for _, t := range fitted {
		if c.o.spec.GetGang() || t.set.name() == set.name() {
			n++
		}
	}
	return n
}

// try adds a set of placements to the fleet, and records a conflict for each that does not fit.
func (c *planExecutor) try(positions []int) (fitted []tentative) {
	addresses := c.l.addresses.Trial()
	for _, at := range positions {
		p := c.r.plan.Placements[at]
		set, i := c.o.find(p)
		duplicate := false
		for _, t := range fitted {
			duplicate = duplicate || t.set == set && t.index == p.GetIndex() && t.ask.Node == set.asks[i].Node // set is not nil if it matches
		}
		var x *berthv1.PlanConflict
		switch {
		case set == nil || duplicate:
			x = conflict(berthv1.PlanConflict_not_wanted, problem.Conflict, "placements", "%s[%d] is not wanted, or is already placed", p.GetGroup(), p.GetIndex())
		case set.compileErr != nil:
			x = conflict(berthv1.PlanConflict_not_allowed, problem.Conflict, "placements", "%s", set.compileErr)
		case c.l.paused:
			x = conflict(berthv1.PlanConflict_paused, problem.Conflict, "placements", "the scheduler is paused")
		case c.r.plan.Revision > c.l.view.Revision():
			x = conflict(berthv1.PlanConflict_stale_revision, problem.Conflict, "revision", "the state is at revision %d: a snapshot was restored", c.l.view.Revision())
		default:
			r := addressRequest(c.o.spec, &set.asks[i])
			r.Index = p.GetIndex()
			if err := checkAddresses(c.l.view, addresses, r); err != nil {
				x = &berthv1.PlanConflict{Reason: berthv1.PlanConflict_refused, Problem: problem.From(err).Proto()}
			}
		}
		if x == nil {
			x = c.checkCaps(set, fitted)
		}
		if x != nil {
			c.setConflict(at, x)
			continue
		}
		placed, x := c.place(set, set.asks[i], p)
		if x != nil {
			c.setConflict(at, x)
			continue
		}
		fitted = append(fitted, tentative{at: at, set: set, ask: set.asks[i], index: p.GetIndex(), p: placed})
	}
	return fitted
}

// checkCaps returns a conflict if the caps of the job's user allow no instance of a set in addition to fitted.
func (c *planExecutor) checkCaps(set *askSet, fitted []tentative) *berthv1.PlanConflict {
	if set.replaces || len(c.l.capsOf(c.j)) == 0 { // a replacement was checked before it was offered
		return nil
	}
	need := queuepolicy.UserNeedOf(set.group)
	for _, t := range fitted {
		need = need.Plus(queuepolicy.UserNeedOf(t.set.group), 1)
	}
	if obstacle := c.l.capObstacle(c.j, need, len(fitted)+1); obstacle != "" {
		return conflict(berthv1.PlanConflict_quota, problem.Exhausted, "quota", "%s", obstacle)
	}
	return nil
}

// place places one instance. The built-in scheduler chooses the node and the grant if the plan
// omits them.
func (c *planExecutor) place(set *askSet, ask reconcile.Ask, p *berthv1.PlannedInstance) (scheduler.Placement, *berthv1.PlanConflict) {
	f := c.l.fleet
	switch {
	case p.GetNodeId() == "" && p.GetAssignment() != nil:
		return scheduler.Placement{}, conflict(berthv1.PlanConflict_wrong_grant, problem.Invalid, "node_id", "node_id is required with an assignment")
	case p.GetNodeId() != "" && p.GetAssignment() != nil:
		placed, err := f.PlaceExact(set.group, p.GetNodeId(), p.GetAssignment())
		if err != nil {
			return placed, c.conflictFromError(err, p)
		}
		return placed, nil
	}
	one := &scheduler.Ask{Group: set.group, Count: 1, Penalised: set.penalised}
	switch {
	case p.GetNodeId() != "":
		if err := f.CheckNode(set.group, p.GetNodeId()); err != nil {
			return scheduler.Placement{}, c.conflictFromError(err, p)
		}
		one.Nodes = []string{p.GetNodeId()}
	case ask.Node != "":
		one.Nodes = []string{ask.Node}
	}
	if set.group.Gang { // place one member at a time; tryAtomic checks that the gang is complete
		alone := *set.group
		alone.Gang = false
		one.Group = &alone
	}
	placed, unplaced := scheduler.Place(f, []*scheduler.Ask{one})
	if len(placed) == 0 && unplaced[0].OverQuota {
		x := conflict(berthv1.PlanConflict_quota, problem.Exhausted, "quota", "%s", unplaced[0].Explanation.GetFailed()[0].GetDetail())
		x.Explanation = unplaced[0].Explanation
		return scheduler.Placement{}, x
	}
	if len(placed) == 0 {
		x := conflict(berthv1.PlanConflict_no_room, problem.Conflict, "placements", "not enough free capacity for %s[%d]", p.GetGroup(), p.GetIndex())
		x.Explanation = unplaced[0].Explanation
		for _, miss := range x.Explanation.GetNearest() {
			for _, s := range miss.GetShortfalls() {
				x.HeldBy = append(x.HeldBy, s.GetHeldBy()...)
			}
		}
		return scheduler.Placement{}, c.markIfStale(x, p)
	}
	return placed[0], nil
}

// propose adds tentative placements to the batch and to the response.
func (c *planExecutor) propose(b *batch, fitted []tentative, atomic bool) {
	started := 0
	if atomic {
		started = b.beginAtomic()
	}
	for _, t := range fitted {
		// Earlier placements may have split the asks.
		p := c.r.plan.Placements[t.at]
		set, i := c.o.find(p)
		id := c.l.propose(c.j, b, set.pull(i, t.index), t.p)
		c.r.outcome.allocs[id.String()] = t.at
		c.out.Placements[t.at].Result = &berthv1.PlacementResult_Committed{Committed: &berthv1.CommittedPlacement{
			AllocId: id.String(), NodeId: t.p.NodeID, NodeName: t.p.NodeName, Assignment: c.l.pending[id].assignment}}
		if o := c.j.work.outcomes[p.GetGroup()]; o != nil {
			o.Placed++
		}
	}
	if atomic && len(fitted) > 0 {
		b.endAtomic(started)
	}
	c.o.asks = slices.DeleteFunc(c.o.asks, func(set *askSet) bool { return set.remaining == 0 })
}

func conflict(reason berthv1.PlanConflict_Reason, kind problem.Kind, field, format string, args ...any) *berthv1.PlanConflict {
	return &berthv1.PlanConflict{Reason: reason, Problem: problem.New(kind, field, format, args...).Proto()}
}

// conflictFromError converts a scheduler error into a conflict.
func (c *planExecutor) conflictFromError(err error, p *berthv1.PlannedInstance) *berthv1.PlanConflict {
	reasons := map[scheduler.Why]berthv1.PlanConflict_Reason{
		scheduler.NodeGone: berthv1.PlanConflict_node_gone, scheduler.NotAllowed: berthv1.PlanConflict_not_allowed,
		scheduler.WrongGrant: berthv1.PlanConflict_wrong_grant, scheduler.Held: berthv1.PlanConflict_held,
		scheduler.OverQuota: berthv1.PlanConflict_quota,
	}
	x := &berthv1.PlanConflict{Reason: berthv1.PlanConflict_refused, Problem: problem.From(err).Proto()}
	m := (*scheduler.Misfit)(nil)
	if errors.As(err, &m) {
		x.Reason = reasons[m.Why]
		switch m.Why {
		case scheduler.OverQuota:
			return x // a newer revision of the node would not help
		case scheduler.Held:
			x.HeldBy = c.holders(p)
		}
	}
	return c.markIfStale(x, p)
}

// markIfStale marks a conflict as stale if its node has changed since the plan's revision.
func (c *planExecutor) markIfStale(x *berthv1.PlanConflict, p *berthv1.PlannedInstance) *berthv1.PlanConflict {
	n := c.l.nodes[p.GetNodeId()]
	if c.r.plan.Revision > 0 && n.GetModifyRevision() > c.r.plan.Revision {
		x.Reason = berthv1.PlanConflict_stale_revision
	}
	return x
}

// maxHolders limits the allocations that a conflict names.
const maxHolders = 16

// holders returns the allocations that hold a CPU, device or port of the requested grant. If there
// are none, it returns those in the grant's NUMA cells.
func (c *planExecutor) holders(p *berthv1.PlannedInstance) (ids []string) {
	var wanted parsedGrant
	if wanted.parse(p.GetAssignment()) != nil {
		return nil
	}
	var sameCell []string
	for a := range c.l.allocsOn(p.GetNodeId()) {
		if !a.HoldsGrant() || a.GetId() == "" {
			continue
		}
		var held parsedGrant
		if held.parse(a.GetAssignment()) != nil {
			continue
		}
		switch conflicts, sharesCell := wanted.overlaps(&held); {
		case conflicts && len(ids) < maxHolders:
			ids = append(ids, a.GetId())
		case sharesCell && len(sameCell) < maxHolders:
			sameCell = append(sameCell, a.GetId())
		}
	}
	if len(ids) == 0 {
		return sameCell
	}
	return ids
}
