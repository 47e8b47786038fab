package plan

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// stopFirst handles instances that can be placed only after their predecessors have exited. It
// stops each predecessor whose successor would then fit, and returns the other asks. The exit
// triggers the evaluation that places the successor.
func (l *Loop) stopFirst(j *job, b *batch, unit *askSet, silent bool) (rest []Ask, why *scheduler.Unplaced) {
	var undo []func()
	one := *unit
	for _, ask := range unit.asks {
		old := l.view.Alloc(ask.Previous.GetId())
		if old == nil || !ask.Replaces || !old.HoldsGrant() || !old.Wanted() {
			continue
		}
		l.fleet.ChangeAlloc(old, nil)
		one.asks = []Ask{ask}
		placements, unplaced := l.place(j, one.ask(1, silent))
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
	l.waits(j, unit, unit.left)
	return n
}

// placePreferred places as many instances as fit on their preferred node, and returns the number.
func (l *Loop) placePreferred(j *job, b *batch, unit *askSet) (n int) {
	for unit.preferred != "" && unit.left > 0 {
		ask := unit.ask(1, true)
		ask.Nodes = []string{unit.preferred}
		placements, _ := l.place(j, ask)
		if len(placements) == 0 {
			break
		}
		l.propose(j, b, unit.take(placements[0]), placements[0])
		n++
	}
	return n
}

// stopReplaced stops the allocation that an ask replaces.
func (l *Loop) stopReplaced(j *job, b *batch, ask Ask) {
	b.change(j, &berthv1.AllocChange{AllocId: ask.Previous.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: ask.StopReason(j.work.spec)})
	if o := j.work.outcomes[ask.Group.GetName()]; o != nil {
		o.Stopped++
	}
}
