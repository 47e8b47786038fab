package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// snapshot is a view, with the part of the loop's state that the view lacks. It shares nothing that
// the loop modifies.
type snapshot struct {
	now  time.Time
	view *state.View
	// waiting is in queue order.
	waiting []waitingAsks
	// pending holds the placements in flight, and stopping the stops.
	pending  []pendingAlloc
	stopping map[string]bool
	// head is nil unless capacity is held for headGroup. Its Job is not set.
	head      *simulator.Head
	headGroup scheduler.GroupKey
	// past is nil unless the order weighs past use.
	past   *queuepolicy.PastUse
	demand demand
}

// waitingAsks are asks that must fit together, and wait to do so count times.
type waitingAsks struct {
	asks  []*scheduler.Ask
	count int
	// private is set if the fit depends on the job's own allocations.
	private bool
	seq     uint64
	since   time.Time
}

// snapshot returns nil while the scheduler is paused. Its cost does not grow with the number of
// nodes or allocations.
func (l *Loop) snapshot(now time.Time) *snapshot {
	if l.paused {
		return nil
	}
	s := &snapshot{now: now.Round(0), view: l.view, stopping: maps.Clone(l.occupancy.stopping), waiting: make([]waitingAsks, 0, l.blocked.Len())}
	s.demand = l.demand.clone()
	for _, p := range l.pending {
		s.pending = append(s.pending, p)
	}
	for _, queued := range l.blocked.Jobs(l.order(), "") {
		for i, w := range queued.Waiters {
			// The groups of a gang have the same asks.
			if w.Class.Group == nil || i > 0 && slices.Equal(w.Asks, queued.Waiters[i-1].Asks) {
				continue
			}
			asks := waitingAsks{asks: w.Asks, count: w.Left, private: w.Class.Private, seq: queued.Seq, since: l.jobOf(queued).queueTime}
			if w.Class.Group.Gang || w.Nodes != nil {
				asks.count = 1
			}
			s.waiting = append(s.waiting, asks)
		}
	}
	if h := l.head; h != nil {
		held := scheduler.NewFleet()
		for id := range h.nodes {
			if n := l.nodes[id]; n != nil {
				_, _ = held.UpsertNode(n) // no capacity is held on an invalid node
			}
		}
		s.head, s.headGroup = &simulator.Head{Hold: h.hold.CopyTo(held), Planned: h.planned, Horizon: h.horizon}, h.asks[0].Group.Key
	}
	if halfLife := l.view.SchedulerConfig().EffectiveHalfLife(); halfLife > 0 {
		if s.past = l.pastUse(); s.past == nil {
			s.past = &queuepolicy.PastUse{HalfLife: halfLife, Time: s.now}
		}
	}
	return s
}

// fleet returns a new fleet with the snapshot's grants.
func (s *snapshot) fleet() *scheduler.Fleet {
	fleet := fleetOf(s.view, s.now)
	fleet.SetDemand(s.demand.current)
	for i := range s.pending {
		fleet.ChangeAlloc(nil, s.pending[i].alloc())
	}
	return fleet
}

func (s *snapshot) currentView() *state.View { return s.view }
