package plan

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// stopFirst handles instances that can be placed only after their predecessors have exited. It
// stops each predecessor whose successor would then fit, and returns the other asks. The exit
// triggers the evaluation that places the successor.
func (l *Loop) stopFirst(j *job, b *batch, set *askSet, silent bool) (rest []reconcile.Ask, failure *scheduler.Unplaced) {
	var undo []func()
	one := *set
	for _, ask := range set.asks {
		old := l.view.Alloc(ask.Previous.GetId())
		if old == nil || !ask.Replaces || !old.HoldsGrant() || !old.Wanted() {
			continue
		}
		l.fleet.ChangeAlloc(old, nil)
		one.asks = []reconcile.Ask{ask}
		placements, unplaced := l.place(j, false, one.ask(1, silent))
		if len(placements) == 0 {
			l.fleet.ChangeAlloc(nil, old)
			rest = append(rest, ask)
			failure = &unplaced[0]
			continue
		}
		undo = append(undo, func() {
			l.fleet.Undo(set.group, placements[0])
			l.fleet.ChangeAlloc(nil, old)
		})
		b.stopReplaced(j, ask)
	}
	for _, revert := range slices.Backward(undo) {
		revert()
	}
	return rest, failure
}

// stopAhead stops the allocations that must exit before their successors are placed. An allocation
// whose successor would not fit keeps running unless it is on standby, and the job is blocked.
func (l *Loop) stopAhead(j *job, b *batch, set *askSet) int {
	n := set.remaining
	explanation := l.cachedExplanationFor(j, set)
	rest, failure := l.stopFirst(j, b, set, j.work.silent || explanation != nil)
	if len(rest) == 0 {
		return n
	}
	set.asks, set.remaining, set.overQuota = rest, len(rest), failure.OverQuota
	if explanation == nil {
		explanation = failure.Explanation
	}
	j.work.markUnplaced(set, explanation)
	served := map[*askSet]int{set: set.remaining}
	if rest[0].Wakes {
		served = l.preempt(j, b, []*askSet{set}, false, true)
	} else if rest[0].Standby {
		b.stopStandby(j, set)
	}
	l.wait(j, []*askSet{set}, served)
	return n
}

// placePreferred places as many instances as fit on their preferred node, and returns the number.
func (l *Loop) placePreferred(j *job, b *batch, set *askSet) (n int) {
	for set.preferred != "" && set.remaining > 0 {
		ask := set.ask(1, true)
		ask.Nodes = []string{set.preferred}
		var placements []scheduler.Placement
		if e := j.earmarkOf(&set.asks[0]); e != nil && e.vacancy == nil {
			placements = l.placeEarmarked(e, ask)
		} else {
			placements, _ = l.place(j, false, ask)
		}
		if len(placements) == 0 {
			break
		}
		l.propose(j, b, set.take(placements[0]), placements[0])
		n++
	}
	return n
}

// stopReplaced stops the allocation that an ask replaces.
func (b *batch) stopReplaced(j *job, ask reconcile.Ask) {
	change := &berthv1.AllocChange{AllocId: ask.Previous.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: ask.StopReason(j.work.spec), NotMigratedReason: ask.Stays}
	b.addChange(j, change)
	if o := j.work.outcomes[ask.Group.GetName()]; o != nil {
		o.Stopped++
	}
}

// stopPredecessors handles replacements that do not fit next to their predecessors. It stops the
// predecessors whose resources would be enough, and reports whether there are any. Their exits
// trigger the evaluation that places the replacements. Several sets must belong to one gang.
func (l *Loop) stopPredecessors(j *job, b *batch, sets ...*askSet) bool {
	var held []reconcile.Ask
	for _, set := range sets {
		for _, a := range set.asks {
			if !a.Replaces {
				continue
			}
			if a.Previous = l.view.Alloc(a.Previous.GetId()); a.Previous != nil && a.Previous.HoldsGrant() && a.Previous.Wanted() {
				held = append(held, a)
				l.fleet.ChangeAlloc(a.Previous, nil)
			}
		}
	}
	if len(held) == 0 {
		return false
	}
	asks := asksOf(sets, true)
	for _, ask := range asks {
		ask.Leaving = nil // the predecessors are already removed from the fleet
	}
	var placements []scheduler.Placement
	l.withAccess(l.access(j, asks, false), func() { placements, _ = placeOn(l.fleet, asks, sets[0].group.Gang) })
	l.undo(asks, placements)
	for _, a := range held {
		l.fleet.ChangeAlloc(nil, a.Previous)
	}
	for _, a := range held[:min(len(held), len(placements))] {
		b.stopReplaced(j, a)
	}
	return len(placements) > 0
}
