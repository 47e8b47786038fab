package plan

import (
	"iter"
	"maps"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/state"
)

// Reservations and quotas restrict placement regardless of free capacity. The fleet enforces both.
// This file keeps it up to date and wakes the jobs that wait for them.

// holding returns the active reservations and the time of the next change, or zero.
func activeReservations(view *state.View, now time.Time) (hold []*berthv1.Reservation, next time.Time) {
	for r := range view.Reservations() {
		if scheduler.ReservationHolds(r, now) {
			hold = append(hold, r)
		}
		if at := scheduler.ReservationChange(r, now); !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	return hold, next
}

// reserve updates the fleet's reservations and wakes the jobs that may fit the affected nodes.
func (l *Loop) reserve(now time.Time) {
	hold, next := activeReservations(l.view, now)
	l.reserveAt = next
	changed := l.fleet.Reserve(hold)
	for _, node := range changed {
		l.freed(node)
	}
	if len(changed) > 0 {
		for j := range l.system {
			l.mark(j, now.Add(systemDebounce), berthv1.Evaluation_node_changed)
		}
	}
}

// limit updates the fleet's quotas for the changed namespaces. The fleet must already match the
// view.
func (l *Loop) limit(now time.Time) {
	for _, namespace := range slices.Sorted(maps.Keys(l.changedQuotas)) {
		quota := l.view.Namespace(namespace).GetQuota()
		l.fleet.SetQuota(namespace, quota, l.allocsIn(namespace))
		l.wakeOverQuota(namespace, now)
	}
	clear(l.changedQuotas)
}

// allocsIn yields a namespace's allocations, including those in flight.
func (l *Loop) allocsIn(namespace string) iter.Seq[*berthv1.Alloc] {
	return func(yield func(*berthv1.Alloc) bool) {
		for spec := range l.view.Jobs(namespace, "") {
			for a := range l.view.AllocsByJob(namespace, spec.GetName()) {
				if !yield(a) {
					return
				}
			}
		}
		for _, p := range l.pending {
			if p.alloc().GetNamespace() == namespace && !yield(p.alloc()) {
				return
			}
		}
	}
}

// wakeOverQuota wakes the jobs that wait for a namespace's quota, after usage fell or the quota rose.
func (l *Loop) wakeOverQuota(namespace string, now time.Time) {
	l.wakeWhere(now, func(j *job) bool { return j.overQuota && j.key.namespace == namespace })
}

// usageFell records that a namespace's usage fell.
func (l *Loop) usageFell(namespace string, now time.Time) {
	if l.fleet.Quotas().Counts(namespace) {
		l.wakeOverQuota(namespace, now)
	}
}

// limitFleet loads reservations and quotas into a fleet that has no allocations yet. It returns
// the time of the next reservation change.
func limitFleet(fleet *scheduler.Fleet, view *state.View, now time.Time) (next time.Time) {
	hold, next := activeReservations(view, now)
	fleet.Reserve(hold)
	for ns := range view.Namespaces() {
		fleet.SetQuota(ns.GetName(), ns.GetQuota(), func(func(*berthv1.Alloc) bool) {})
	}
	return next
}
