package plan

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/state"
)

// loadAllocs loads a view's allocations into the fleet, and returns the evicted ones sorted by ID.
// There may be a million. Similar rows are stored consecutively, so each run needs one lookup.
func (l *Loop) loadAllocs(view *state.View) (evicted []*berthv1.Alloc) {
	var first state.AllocRow // the first row of the current run
	var run []scheduler.Instance
	flush := func() {
		if len(run) > 0 {
			key := scheduler.GroupKey{Namespace: first.Namespace(), Job: first.Job(), Group: first.Group()}
			l.fleet.AddAllocs(key, first.Assignment(), run)
			run = run[:0]
		}
	}
	var j *job // the job of first
	on := l.slotsOf()
	for row := range view.AllocRowsAsStored() {
		if !row.Kin(&first) {
			flush()
			first, j = *row, l.jobs[jobKey{row.Namespace(), row.Job()}]
		}
		if j != nil {
			j.allocs++
		}
		if slot := on(row); slot >= 0 {
			run = append(run, scheduler.Instance{Slot: slot, Holds: row.HoldsGrant(), Counts: row.Wanted() && !row.Terminal()})
		}
		if len(l.pending) > 0 {
			delete(l.pending, row.ID())
		}
		if row.Evicted() {
			evicted = append(evicted, row.Alloc())
		}
	}
	flush()
	slices.SortFunc(evicted, func(a, b *berthv1.Alloc) int { return cmp.Compare(a.GetId(), b.GetId()) })
	return evicted
}

// slotsOf returns a function that maps a row's node to its slot in the fleet, or to -1. Results
// are cached by node number.
func (l *Loop) slotsOf() func(*state.AllocRow) int32 {
	var known []int32 // slot + 2, or 0 if not cached
	return func(row *state.AllocRow) int32 {
		n := row.NodeNumber()
		if n >= len(known) {
			known = append(known, make([]int32, n+1-len(known))...)
		}
		if known[n] == 0 {
			known[n] = l.fleet.Slot(row.NodeID()) + 2
		}
		return known[n] - 2
	}
}
