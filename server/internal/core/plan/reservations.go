package plan

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// activeReservations returns the active reservations and the time of the next change, or zero.
func activeReservations(view *state.View, now time.Time) (active []*berthv1.Reservation, next time.Time) {
	for r := range view.Reservations() {
		if scheduler.ReservationHolds(r, now) {
			active = append(active, r)
		}
		if at := scheduler.ReservationChange(r, now); !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	return active, next
}

// reserve updates the fleet's reservations and wakes the jobs that may fit the affected nodes.
func (l *Loop) reserve(now time.Time) {
	active, next := activeReservations(l.view, now)
	l.reserveAt = next
	changed := l.fleet.Reserve(active)
	for _, node := range changed {
		l.markNodeFreed(node)
	}
	if len(changed) > 0 {
		l.epoch++
		l.head.noteChange(now)
		for j := range l.system {
			l.schedule(j, now.Add(systemDebounce), berthv1.Evaluation_node_changed)
		}
	}
}

// applyReservationChange applies a change to a reservation. Jobs may still name a new recurring
// reservation from an earlier one with its name, and are evaluated against its periods.
func (l *Loop) applyReservationChange(c *state.Change, now time.Time) {
	l.reserve(now)
	before, _ := c.Before().(*berthv1.Reservation)
	after, _ := c.Item().(*berthv1.Reservation)
	if before != nil || after.GetSchedule() == nil {
		return
	}
	for spec := range l.view.Jobs("", "") {
		if j := l.jobs[jobKey{spec.GetNamespace(), spec.GetName()}]; j != nil && spec.GetReservation() == after.GetName() {
			l.schedule(j, now, berthv1.Evaluation_node_changed)
		}
	}
}

// recurringReservation returns a job's reservation if it has a schedule, or nil.
func recurringReservation(view *state.View, spec *berthv1.Job) *berthv1.Reservation {
	if spec.GetReservation() == "" {
		return nil
	}
	if r := view.Reservation(spec.GetReservation()); r.GetSchedule() != nil {
		return r
	}
	return nil
}

// nextBegin returns when an inactive reservation becomes active. It returns zero if the reservation
// is nil, active or over.
func nextBegin(r *berthv1.Reservation, now time.Time) time.Time {
	if r == nil || scheduler.ReservationHolds(r, now) || scheduler.ReservationOver(r, now) {
		return time.Time{}
	}
	return scheduler.ReservationChange(r, now)
}
