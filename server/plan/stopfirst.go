package plan

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/plan/internal/reconcile"
)

// stopFirst handles instances that can be placed only after their predecessors have exited. It
// stops each predecessor whose successor would then fit, and returns the other asks. The exit
// triggers the evaluation that places the successor.
func (l *Loop) stopFirst(j *job, b *batch, unit *askSet, silent bool) (rest []reconcile.Ask, why *scheduler.Unplaced) {
	var undo []func()
	one := *unit
	for _, ask := range unit.asks {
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
			why = &unplaced[0]
			continue
		}
		undo = append(undo, func() {
			l.fleet.Undo(unit.group, placements[0])
			l.fleet.ChangeAlloc(nil, old)
		})
		l.stopReplaced(j, b, ask)
	}
	for _, back := range slices.Backward(undo) {
		back()
	}
	return rest, why
}

// stopAhead stops the allocations that must exit before their successors are placed. An allocation
// whose successor would not fit keeps running, and the job is blocked.
func (l *Loop) stopAhead(j *job, b *batch, unit *askSet) int {
	n := unit.left
	recalled := l.recallFor(j, unit)
	rest, why := l.stopFirst(j, b, unit, j.work.silent || recalled != nil)
	if len(rest) == 0 {
		return n
	}
	unit.asks, unit.left, unit.overQuota = rest, len(rest), why.OverQuota
	if recalled == nil {
		recalled = why.Explanation
	}
	j.work.unplaced(unit, recalled)
	l.wait(j, []*askSet{unit}, map[*askSet]int{unit: unit.left})
	return n
}

// placePreferred places as many instances as fit on their preferred node, and returns the number.
func (l *Loop) placePreferred(j *job, b *batch, unit *askSet) (n int) {
	for unit.preferred != "" && unit.left > 0 {
		ask := unit.ask(1, true)
		ask.Nodes = []string{unit.preferred}
		placements, _ := l.place(j, false, ask)
		if len(placements) == 0 {
			break
		}
		l.propose(j, b, unit.take(placements[0]), placements[0])
		n++
	}
	return n
}

// stopReplaced stops the allocation that an ask replaces.
func (l *Loop) stopReplaced(j *job, b *batch, ask reconcile.Ask) {
	b.change(j, &berthv1.AllocChange{AllocId: ask.Previous.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: ask.StopReason(j.work.spec)})
	if o := j.work.outcomes[ask.Group.GetName()]; o != nil {
		o.Stopped++
	}
}

// stopPredecessors handles replacements that do not fit next to their predecessors. It stops the
// predecessors whose resources would be enough, and reports whether there are any. Their exits
// trigger the evaluation that places the replacements.
func (l *Loop) stopPredecessors(j *job, b *batch, unit *askSet) bool {
	var held []*berthv1.Alloc
	for _, a := range unit.asks {
		if !a.Replaces {
			continue
		}
		if now := l.view.Alloc(a.Previous.GetId()); now != nil && now.HoldsGrant() && now.Wanted() {
			held = append(held, now)
			l.fleet.ChangeAlloc(now, nil)
		}
	}
	if len(held) == 0 {
		return false
	}
	ask := unit.ask(unit.left, true)
	ask.Leaving = nil // already taken out of the fleet
	var placements []scheduler.Placement
	asks := []*scheduler.Ask{ask}
	l.withAccess(l.access(j, asks, false), func() { placements, _ = placeOn(l.fleet, asks, unit.group.Gang) })
	for _, p := range placements {
		l.fleet.Undo(unit.group, p)
	}
	for _, a := range held {
		l.fleet.ChangeAlloc(nil, a)
	}
	for _, a := range held[:min(len(held), len(placements))] {
		b.change(j, &berthv1.AllocChange{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reconcile.UpdatedReason(j.work.spec)})
		if o := j.work.outcomes[a.GetGroup()]; o != nil {
			o.Stopped++
		}
	}
	return len(placements) > 0
}
