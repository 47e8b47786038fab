package plan

import (
	"cmp"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/drain"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
	"github.com/berthd/berth/server/internal/core/state"
)

// load rebuilds the loop's state from a view. Proposals in flight are preserved.
func (l *Loop) load(view *state.View) {
	l.view, l.fleet, l.nodes = view, scheduler.NewFleet(), map[string]*berthv1.Node{}
	l.outages.reset(l.outages.since())
	old := l.jobs
	l.jobs, l.ready, l.unvisited, l.timers = map[jobKey]*job{}, readyQueue{}, nil, nil
	l.system, l.demand = map[*job]struct{}{}, demand{}
	past := l.quotas.past
	l.queueState, l.quotas = newQueueState(), newQuotas()
	l.quotas.past, l.caps = past, newUserCaps()
	l.addressState = newAddressState(l.cfg.NewID) // the FSM refuses an address that is still in flight
	clear(l.explanations.entries)
	l.drains = drain.NewTracker(func(j drain.Job) bool {
		return l.blocked.Get(queue.Key(j)) != nil && !l.job(j.Namespace, j.Name).busy()
	})
	l.occupancy = newOccupancy(l.currentView)
	l.occupancy.resizing = l.resizing
	l.fleet.SetHolders(l.occupancy.on, time.Now)
	l.fleet.SetFeatureLevel(view.FeatureLevel())
	l.configure(view.SchedulerConfig())
	for n := range view.Nodes("") {
		l.upsertNode(n)
	}
	now := time.Now()
	l.reserve(now)
	l.loadQuotas(now)
	for spec := range view.Jobs("", "") {
		j := l.job(spec.GetNamespace(), spec.GetName())
		if previous := old[j.key]; previous != nil {
			j.inFlight = previous.inFlight // finishProposal looks jobs up by key
		}
		l.trackSpec(j, spec)
		j.trigger = berthv1.Evaluation_node_changed
		l.unvisited = append(l.unvisited, j)
	}
	for key, previous := range old {
		if previous.registering != nil && l.jobs[key] == nil { // its registration is still in flight
			j := l.job(key.namespace, key.name)
			j.registering, j.inFlight = previous.registering, previous.inFlight
			l.trackSpec(j, j.registering)
		}
	}
	l.publishDemand()
	evicted := l.loadAllocs(view)
	for id, p := range l.pending {
		if p.entry.completed { // committed and already garbage-collected
			delete(l.pending, id)
			continue
		}
		l.fleet.ChangeAlloc(nil, p.alloc())
	}
	l.reapplyResizes()
	l.updateUsers()
	l.updateCaps()
	for e := range view.Evaluations("") {
		l.trackEvaluation(e, now)
	}
	l.restoreQueueOrder()
	l.resumePreemptors(evicted, now)
	var silent []string
	for id, n := range l.nodes {
		if n.Silent() {
			silent = append(silent, id)
		}
	}
	l.planRestarts(silent, now)
}

// restoreQueueOrder orders the jobs that were blocked under an earlier leader by the age of their
// blocked evaluations, and visits them in that order.
func (l *Loop) restoreQueueOrder() {
	blocked := slices.DeleteFunc(slices.Clone(l.unvisited), func(j *job) bool { return j.blockedEval == nil })
	slices.SortStableFunc(blocked, func(a, b *job) int {
		return cmp.Compare(a.blockedEval.GetCreateRevision(), b.blockedEval.GetCreateRevision())
	})
	for _, j := range blocked {
		l.lastSeq++
		j.seq, j.queueTime = l.lastSeq, j.blockedEval.GetCreateTime().AsTime()
	}
	slices.SortStableFunc(l.unvisited, compareJobs)
}

// loadAllocs loads a view's allocations into the fleet, and returns the evicted ones sorted by ID.
// There may be a million allocations. Rows with the same group and grant are stored consecutively,
// so each run of such rows needs only one job lookup.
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
	slotOf := l.slotsOf()
	for row := range view.AllocRowsAsStored() {
		if !row.Kin(&first) {
			flush()
			first, j = *row, l.jobs[jobKey{row.Namespace(), row.Job()}]
		}
		if j != nil {
			j.allocs++
		}
		if slot := slotOf(row); slot >= 0 {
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
	var slots []int32 // slot + 2, or 0 if not cached
	return func(row *state.AllocRow) int32 {
		n := row.NodeNumber()
		if n >= len(slots) {
			slots = append(slots, make([]int32, n+1-len(slots))...)
		}
		if slots[n] == 0 {
			slots[n] = l.fleet.Slot(row.NodeID()) + 2
		}
		return slots[n] - 2
	}
}
