package plan

import (
	"errors"
	"slices"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/plan/internal/reconcile"
)

// planExecutor executes one plan of an external scheduler.
type planExecutor struct {
	l   *Loop
	j   *job
	o   *offered
	r   *request
	out *berthv1.SubmitPlanResponse
	// forGroup is the group that preemptions are attributed to: the first with unplaced instances.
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
	l.withAccess(access, func() { c.placements(b) })
	for _, p := range c.out.GetPlacements() {
		l.noteOvertaking(access, p.GetCommitted().GetNodeId())
	}
	c.stops(b)
	if !w.proposed {
		j.evals, j.work = w.evals, nil // nothing to propose
		c.finish()
		r.reply <- nil
		return
	}
	if c.finish(); c.out.GetDone() {
		l.recordResult(j, b, now)
		l.cfg.External.Withdraw(j.key.namespace, j.key.name, "everything is placed")
		j.offer = nil
	} else {
		l.jobStatus(j, b)
		j.evals = append(w.evals, j.evals...)
		l.offer(j)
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
	c.out.Done = c.o.left() == 0
	c.out.Wanted, c.out.More = c.o.wanted()
}

func (c *planExecutor) conflict(at int, x *berthv1.PlanConflict) {
	c.out.Placements[at].Result = &berthv1.PlacementResult_Conflict{Conflict: x}
}

// placements processes the plan's placements, one atomic set at a time.
func (c *planExecutor) placements(b *batch) {
	sets, order := map[string][]int{}, []string{}
	for at, p := range c.r.plan.Placements {
		key := ""
		switch set, _ := c.o.find(p); {
		case c.r.plan.Atomic || c.o.spec.GetGang():
			key = "all"
		case set != nil && c.o.gangOf(set) > 0:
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
		if done := c.tryAtomic(sets[key]); done != nil {
			b.flush()
			c.propose(b, done, true)
		}
	}
}

// tryAtomic tries an atomic set of placements. It returns nil unless all of them fit.
func (c *planExecutor) tryAtomic(set []int) []tentative {
	done := c.try(set)
	missing := 0
	if len(done) == len(set) {
		in := map[*askSet]bool{}
		for _, t := range done {
			if gang := c.o.gangOf(t.set); !in[t.set] && gang > c.placedOf(t.set, done) {
				missing = gang
			}
			in[t.set] = true
		}
		if missing == 0 {
			return done
		}
	}
	for _, t := range done {
		c.l.fleet.Undo(t.set.group, t.p)
		if missing > 0 {
			c.conflict(t.at, conflict(berthv1.PlanConflict_together, problem.Conflict, "placements",
				"the plan has %d instances of a gang of %d", len(done), missing))
			continue
		}
		c.conflict(t.at, conflict(berthv1.PlanConflict_together, problem.Conflict, "placements", "another placement of the same atomic set has a conflict"))
	}
	return nil
}

// placedOf counts the tentative placements that belong to an ask set's gang.
func (c *planExecutor) placedOf(set *askSet, done []tentative) (n int) {
	for _, t := range done {
		if c.o.spec.GetGang() || t.set.name() == set.name() {
			n++
		}
	}
	return n
}

// try adds a set of placements to the fleet, and records a conflict for each that does not fit.
func (c *planExecutor) try(set []int) (done []tentative) {
	for _, at := range set {
		p := c.r.plan.Placements[at]
		set, i := c.o.find(p)
		twice := false
		for _, t := range done {
			twice = twice || t.set == set && t.index == p.GetIndex() && t.ask.Node == set.asks[i].Node // set is not nil if it matches
		}
		var x *berthv1.PlanConflict
		switch {
		case set == nil || twice:
			x = conflict(berthv1.PlanConflict_not_wanted, problem.Conflict, "placements", "%s[%d] is not wanted, or is already placed", p.GetGroup(), p.GetIndex())
		case set.compileErr != nil:
			x = conflict(berthv1.PlanConflict_not_allowed, problem.Conflict, "placements", "%s", set.compileErr)
		case c.l.paused:
			x = conflict(berthv1.PlanConflict_paused, problem.Conflict, "placements", "the scheduler is paused")
		case c.r.plan.Revision > c.l.view.Revision():
			x = conflict(berthv1.PlanConflict_stale_revision, problem.Conflict, "revision", "the state is at revision %d: a snapshot was restored", c.l.view.Revision())
		}
		if x != nil {
			c.conflict(at, x)
			continue
		}
		placed, x := c.place(set, set.asks[i], p)
		if x != nil {
			c.conflict(at, x)
			continue
		}
		done = append(done, tentative{at: at, set: set, ask: set.asks[i], index: p.GetIndex(), p: placed})
	}
	return done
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
			return placed, c.misfit(err, p)
		}
		return placed, nil
	}
	one := &scheduler.Ask{Group: set.group, Count: 1, Penalised: set.penalised}
	switch {
	case p.GetNodeId() != "":
		if err := f.CheckNode(set.group, p.GetNodeId()); err != nil {
			return scheduler.Placement{}, c.misfit(err, p)
		}
		one.Nodes = []string{p.GetNodeId()}
	case ask.Node != "":
		one.Nodes = []string{ask.Node}
	}
	if set.group.Gang { // placed singly; tryAtomic checks that the gang is complete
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
		return scheduler.Placement{}, c.stale(x, p)
	}
	return placed[0], nil
}

// propose proposes tentative placements.
func (c *planExecutor) propose(b *batch, done []tentative, atomic bool) {
	started := 0
	if atomic {
		started = b.beginAtomic()
	}
	for _, t := range done {
		// Earlier placements may have split the asks.
		p := c.r.plan.Placements[t.at]
		set, i := c.o.find(p)
		id := c.l.propose(c.j, b, set.pull(i, t.index), t.p).String()
		c.r.outcome.allocs[id] = t.at
		c.out.Placements[t.at].Result = &berthv1.PlacementResult_Committed{Committed: &berthv1.CommittedPlacement{
			AllocId: id, NodeId: t.p.NodeID, NodeName: t.p.NodeName, Assignment: t.p.Assignment}}
		if o := c.j.work.outcomes[p.GetGroup()]; o != nil {
			o.Placed++
		}
	}
	if atomic && len(done) > 0 {
		b.endAtomic(started)
	}
	c.o.asks = slices.DeleteFunc(c.o.asks, func(set *askSet) bool { return set.remaining == 0 })
}

func conflict(reason berthv1.PlanConflict_Reason, kind problem.Kind, field, format string, args ...any) *berthv1.PlanConflict {
	return &berthv1.PlanConflict{Reason: reason, Problem: problem.New(kind, field, format, args...).Proto()}
}

// misfit converts a scheduler error into a conflict.
func (c *planExecutor) misfit(err error, p *berthv1.PlannedInstance) *berthv1.PlanConflict {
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
	return c.stale(x, p)
}

// stale marks a conflict as stale if its node has changed since the plan's revision.
func (c *planExecutor) stale(x *berthv1.PlanConflict, p *berthv1.PlannedInstance) *berthv1.PlanConflict {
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
	var near []string
	for a := range c.l.allocsOn(p.GetNodeId()) {
		if !a.HoldsGrant() || a.GetId() == "" {
			continue
		}
		var held parsedGrant
		if held.parse(a.GetAssignment()) != nil {
			continue
		}
		switch exactly, cell := wanted.overlaps(&held); {
		case exactly && len(ids) < maxHolders:
			ids = append(ids, a.GetId())
		case cell && len(near) < maxHolders:
			near = append(near, a.GetId())
		}
	}
	if len(ids) == 0 {
		return near
	}
	return ids
}
