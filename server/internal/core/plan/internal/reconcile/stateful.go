package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// An instance of a stateful group is identified by its index, and two allocations with the same
// index never run concurrently. A successor is placed only after the agent has reported its
// predecessor's exit, or the predecessor has been fenced (fencing.go). An instance that is updated
// or moved is therefore stopped first, but only if its successor would fit.
//
// With order = "ordered", instances start in ascending order, each when all earlier ones are up.
// They are stopped, updated and moved one at a time in descending order.

// ordinal is one index of a stateful group.
type ordinal struct {
	current *berthv1.Alloc // wanted, on a reachable node
	exited  *berthv1.Alloc // the newest allocation, if it exited on its own
	last    *berthv1.Alloc // the newest allocation without a successor
	holder  *berthv1.Alloc // another allocation that may still be running
	ready   bool           // current is available, or dormant
	dormant bool           // current is not powered on, and has been reconciled
}

// reconcileStateful reconciles a stateful group.
func (r *reconciler) reconcileStateful(g *group) {
	slices.SortFunc(g.all, byIndexAndAge)
	ordinals := r.ordinals(g, scheduler.GroupCount(g.spec))
	r.start(g, ordinals)
	r.replace(g, ordinals)
}

// inOrder reports whether a group's instances start and stop in order.
func inOrder(g *berthv1.Group) bool { return g.GetStateful().GetOrder() != "parallel" }

// ordinals classifies a group's allocations by index, and stops those without a valid index.
func (r *reconciler) ordinals(g *group, count int) []ordinal {
	list := make([]ordinal, count)
	var excess []*berthv1.Alloc
	for _, a := range g.live {
		switch {
		case int64(a.GetIndex()) >= int64(count):
			excess = append(excess, a)
		case list[a.GetIndex()].current != nil:
			r.stop(g, a, reasonDuplicate)
			list[a.GetIndex()].holder = a
		default:
			r.live++
			list[a.GetIndex()].current = a
			list[a.GetIndex()].dormant = r.reconcilePower(g, a)
			list[a.GetIndex()].ready = list[a.GetIndex()].dormant || r.available(g, a)
		}
	}
	r.stopLast(g, excess, reasonCount)
	for _, a := range g.unreachable {
		if int64(a.GetIndex()) >= int64(count) {
			r.markLost(g, a)
		} else if r.waitsForNode(g, a) {
			list[a.GetIndex()].holder = a
		}
	}
	for _, a := range g.all {
		if int64(a.GetIndex()) >= int64(count) {
			continue
		}
		o := &list[a.GetIndex()]
		if a != o.current && (!a.Wanted() || a.GetStatus() == berthv1.Alloc_lost) && r.mayRun(g, a) && (o.holder == nil || r.nodeUp(o.holder)) {
			o.holder = a // of two holders, prefer the unreachable one
		}
		if a.GetNextAlloc() == "" {
			o.last = a
		}
	}
	for _, a := range g.exited { // by index, then by creation
		if int64(a.GetIndex()) < int64(count) && list[a.GetIndex()].last == a {
			list[a.GetIndex()].exited = a
		}
	}
	return list
}

// stopLast stops allocations. An ordered group stops them one at a time, from the highest index
// down, and waits for each to exit.
func (r *reconciler) stopLast(g *group, list []*berthv1.Alloc, reason string) {
	if !inOrder(g.spec) {
		for _, a := range list {
			r.stop(g, a, reason)
		}
		return
	}
	for i, a := range list { // by index
		after := func(o *berthv1.Alloc) bool { return o.GetIndex() > a.GetIndex() }
		ending := func(o *berthv1.Alloc) bool {
			return o.GetIndex() >= a.GetIndex() && !o.Wanted() && !o.Terminal() && r.nodeUp(o)
		}
		switch {
		case i > 0 && list[i-1].GetIndex() == a.GetIndex():
			r.stop(g, a, reasonDuplicate)
		case slices.ContainsFunc(list, after) || slices.ContainsFunc(g.all, ending):
			r.live++
		default:
			r.stop(g, a, reason)
		}
	}
}

// start asks for the missing instances.
func (r *reconciler) start(g *group, list []ordinal) {
	for i := range list {
		o := &list[i]
		switch {
		case o.current != nil:
		case o.holder != nil:
			r.recordHeld(g, o.holder)
		default:
			r.startOne(g, uint32(i), o)
		}
		if !o.ready && inOrder(g.spec) {
			r.result.Rolling = true
			for k := range list[i+1:] { // later instances wait for this one
				if list[i+1+k].current == nil {
					r.waiting++
				}
			}
			return
		}
	}
}

// startOne asks for an instance at a free index.
func (r *reconciler) startOne(g *group, index uint32, o *ordinal) {
	ask := Ask{Index: index, Previous: o.last}
	if o.last.GetMoved() {
		ask.Penalised = o.last.GetNodeId()
	}
	if wait := r.waitOf(g); wait.on != nil && (o.exited == nil || r.outdated(g, o.exited)) {
		r.postpone(g, wait, 1, nil)
		return
	}
	if o.exited != nil && !r.outdated(g, o.exited) {
		switch verdict, at := r.reschedule(g, o.exited); verdict {
		case verdictComplete:
			return
		case verdictExhausted:
			r.failed++
			return
		case verdictDelayed:
			r.waiting++
			r.wake(at)
			return
		case verdictDue:
			ask.Penalised, ask.Reschedules = o.exited.GetNodeId(), r.rescheduleHistory(g, o.exited)
		}
	}
	r.ask(g, ask)
}

// replace updates instances and moves them off draining nodes.
func (r *reconciler) replace(g *group, list []ordinal) {
	var up, down []*berthv1.Alloc // to be replaced, by availability
	settled := true               // all other instances are available
	for i := range list {
		o := &list[i]
		switch {
		case o.current == nil:
			settled = false
		case o.dormant:
		case r.draining(o.current) && r.drainDue(o.current):
			r.live--
			r.stop(g, o.current, reasonDrainDue)
			settled = false
		case r.draining(o.current) && o.ready && r.migratesLive(g, o.current):
		case !r.needsReplacement(g, o.current) && !r.draining(o.current):
			settled = settled && o.ready
		case o.ready:
			up = append(up, o.current)
		default:
			down = append(down, o.current)
		}
	}
	budget := r.replaceable(g, list, settled && len(down) == 0)
	mayUpdate := len(down)+len(up) > 0 && r.staggerElapsed(g)
	for _, a := range slices.Backward(down) {
		if inOrder(g.spec) && !settled {
			r.result.Rolling = true
			break
		}
		if !r.draining(a) && !mayUpdate {
			continue
		}
		r.replaceOne(g, a)
		if inOrder(g.spec) {
			break
		}
	}
	r.replaceAvailable(g, up, budget, mayUpdate)
}

// replaceAvailable replaces available instances within a budget, in descending order within each role.
func (r *reconciler) replaceAvailable(g *group, up []*berthv1.Alloc, budget disruptionBudget, mayUpdate bool) {
	next := r.nextRole(g, up, budget.unavailable)
	stopping, others := r.splitInPlace(up)
	for _, a := range slices.Backward(slices.Concat(others, stopping)) {
		allowed := budget.update
		switch {
		case r.draining(a):
			allowed = budget.move
		case !mayUpdate:
			continue
		case len(next) < len(up) && !slices.Contains(next, a):
			allowed = 0
		}
		if allowed <= 0 {
			r.result.Rolling = true
			continue
		}
		budget.update--
		budget.move--
		r.replaceOne(g, a)
	}
}

// replaceOne asks for an instance's successor, or stops the instance in place.
func (r *reconciler) replaceOne(g *group, a *berthv1.Alloc) {
	if r.stopsInPlace(a) {
		r.live--
		r.stop(g, a, reasonInPlace)
		return
	}
	r.ask(g, r.stopFirstAsk(g, a))
}

// needsReplacement reports whether an instance must be replaced now to reach the job's version. It
// records an in-place update where that is enough.
func (r *reconciler) needsReplacement(g *group, a *berthv1.Alloc) bool {
	if g.rollout != nil && g.rollout.frozen || g.base != nil || r.held(g) {
		return false
	}
	if r.waitOf(g).on != nil {
		r.result.Rolling = true
		return false
	}
	switch r.updateOf(g, a) {
	case inPlace:
		r.change(a, &berthv1.AllocChange{JobVersion: r.Job.GetVersion()})
		g.outcome.Updated++
	case resized, replaced:
		return true
	case upToDate:
	}
	return false
}

// stopFirstAsk returns the ask for a successor that is placed after its predecessor has exited.
func (r *reconciler) stopFirstAsk(g *group, a *berthv1.Alloc) Ask {
	ask := r.successor(g, a)
	ask.StopsFirst, ask.Moves = true, r.draining(a)
	if ask.Moves {
		ask.Stays = r.notMigratedReason(g, a)
	} else {
		r.recordReplacement(g)
	}
	return ask
}

// disruptionBudget is the number of available instances that may be stopped now for updates and for drains.
type disruptionBudget struct {
	update, move int
	// unavailable is the number of indexes without an available instance.
	unavailable int
}

// replaceable returns a stateful group's budget. An ordered group stops one instance at a time,
// and only when all others are available.
func (r *reconciler) replaceable(g *group, list []ordinal, settled bool) disruptionBudget {
	live := make([]*berthv1.Alloc, 0, len(list))
	missing := 0
	for i := range list {
		if list[i].ready {
			live = append(live, list[i].current)
		} else {
			missing++
		}
	}
	out := disruptionBudget{update: max(1, (len(list)+rollingShare-1)/rollingShare), move: r.disruptable(g, live, len(list))}
	if strategy := g.spec.GetUpdate(); strategy != nil {
		out.update = max(1, scheduler.Share(strategy.GetMaxParallel(), len(list), 1))
	}
	out.update, out.unavailable = out.update-missing, missing
	if inOrder(g.spec) {
		limit := 0
		if settled {
			limit = 1
		}
		out.update, out.move = min(out.update, limit), min(out.move, limit)
	}
	return out
}

// recordHeld records that an instance waits for a predecessor that may still be running.
func (r *reconciler) recordHeld(g *group, holder *berthv1.Alloc) {
	r.waiting++
	if r.nodeUp(holder) {
		return // the predecessor's agent is already stopping it
	}
	g.outcome.Wanted++
	r.result.Held++
	if g.outcome.Explanation == nil {
		g.outcome.Explanation = r.explainHeld(g, holder)
	}
}
