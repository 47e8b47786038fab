package scheduler

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/explain"
)

// ReservationHolds reports whether a reservation is active at a time. A recurring reservation whose
// stored periods have run out counts as active, so that no work is stopped and no other job takes its
// nodes before the leader has added periods.
func ReservationHolds(r *berthv1.Reservation, now time.Time) bool {
	if ReservationOver(r, now) {
		return false
	}
	if p := r.PeriodAt(now); p != nil {
		return p.Contains(now)
	}
	return !r.GetUpcoming().GetFinal()
}

// ReservationOver reports whether a reservation has expired.
func ReservationOver(r *berthv1.Reservation, now time.Time) bool {
	return r.GetEndTime() != nil && !now.Before(r.GetEndTime().AsTime())
}

// ReservationChange returns the next time at which a reservation may become active or inactive, or
// zero if there is none.
func ReservationChange(r *berthv1.Reservation, now time.Time) time.Time {
	switch p := r.PeriodAt(now); {
	case p == nil && ReservationHolds(r, now):
		return now.Add(time.Second) // the next periods are due
	case p == nil:
	case !p.Contains(now):
		return p.GetStartTime().AsTime()
	case p.GetEndTime() != nil:
		return p.GetEndTime().AsTime()
	}
	return time.Time{}
}

// ReservationAllows reports whether a job may use a reservation.
func ReservationAllows(r *berthv1.Reservation, namespace, job string) bool {
	return slices.Contains(r.GetNamespaces(), namespace) || slices.Contains(r.GetJobs(), namespace+"/"+job)
}

// ReservationsOverlap returns a node that two reservations claim at the same time, if any. Of a
// recurring reservation, it considers only the stored periods.
func ReservationsOverlap(a, b *berthv1.Reservation) (nodeID string, overlap bool) {
	if _, overlap := berthv1.FirstOverlap(a.Periods(), b.Periods()); !overlap {
		return "", false
	}
	for _, id := range a.GetNodeIds() {
		if slices.Contains(b.GetNodeIds(), id) {
			return id, true
		}
	}
	return "", false
}

// ReservationRefuses returns the reason why a job may not use a node, or "" if the job may use it.
// reserved is the node's active reservation, or nil.
func ReservationRefuses(reserved *berthv1.Reservation, job *berthv1.Job) string {
	c := reservationClaim{name: job.GetReservation(), namespace: job.GetNamespace(), job: job.GetName()}
	return c.rejectReason(reserved)
}

// reservationClaim is the reservation that a job requests. It is the zero value for jobs without a
// reservation, so that such jobs can share a staticView.
type reservationClaim struct {
	name           string // if empty, only unreserved nodes qualify
	namespace, job string
}

func newReservationClaim(job *berthv1.Job) reservationClaim {
	if job.GetReservation() == "" {
		return reservationClaim{}
	}
	return reservationClaim{job.GetReservation(), job.GetNamespace(), job.GetName()}
}

func (c reservationClaim) rejectReason(reserved *berthv1.Reservation) string {
	switch {
	case reserved == nil && c.name == "":
		return ""
	case reserved == nil || c.name != "" && reserved.GetName() != c.name:
		return explain.NotReservedPrefix + c.name
	case c.name == "":
		return "reserved by " + reserved.GetName()
	case !ReservationAllows(reserved, c.namespace, c.job):
		return "reservation " + c.name + " does not permit this job"
	}
	return ""
}

// Reserve replaces the active reservations. A reserved node accepts new instances only from jobs
// that request its reservation. Reserve returns the sorted IDs of the nodes whose reservation
// changed.
func (f *Fleet) Reserve(active []*berthv1.Reservation) (changed []string) {
	after := map[string]*berthv1.Reservation{}
	for _, r := range active {
		for _, id := range r.GetNodeIds() {
			if other := after[id]; other == nil || r.GetName() < other.GetName() {
				after[id] = r
			}
		}
	}
	before := f.reserved
	f.reserved = after
	for id, r := range after {
		if before[id] != r {
			changed = append(changed, id)
		}
	}
	for id := range before {
		if after[id] == nil {
			changed = append(changed, id)
		}
	}
	slices.Sort(changed)
	for _, id := range changed {
		f.touchNode(id)
	}
	return changed
}

// touchNode records a static change to a node.
func (f *Fleet) touchNode(id string) {
	if slot, known := f.slots[id]; known {
		f.logStaticChange(slot)
	}
}
