package fsm

import (
	"cmp"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// createReservation stores a new reservation. Only its upcoming periods change afterwards.
func (a *applier) createReservation(r *berthv1.Reservation) error {
	switch {
	case r.GetName() == "" || len(r.GetNodeIds()) == 0:
		return problem.New(problem.Invalid, "reservation", "the reservation has no name or no nodes")
	case a.Reservation(r.GetName()) != nil:
		return problem.New(problem.Exists, "reservation.name", "reservation %q already exists", r.GetName()).
			WithRemedy("choose another name, or run berth reservation delete %s", r.GetName())
	case scheduler.ReservationOver(r, a.Time()):
		return problem.New(problem.Invalid, "reservation.end_time", "the reservation ends in the past")
	}
	for _, id := range r.GetNodeIds() {
		if a.Node(id) == nil {
			return problem.New(problem.NotFound, "reservation.node_ids", "node %q not found", id)
		}
	}
	for other := range a.Reservations() {
		if scheduler.ReservationOver(other, a.Time()) {
			continue
		}
		if id, overlap := scheduler.ReservationsOverlap(r, other); overlap {
			return problem.New(problem.Conflict, "reservation.node_ids", "node %s is reserved by %q during that time", a.Node(id).GetName(), other.GetName()).
				WithRemedy("choose other nodes or another time, or run berth reservation delete %s", other.GetName())
		}
	}
	a.PutReservation(cloneWith(r, func(n *berthv1.Reservation) { n.CreateRevision, n.ModifyRevision = a.Revision(), a.Revision() }))
	return nil
}

func (a *applier) advanceReservation(cmd *berthv1.ReservationAdvanced) error {
	r := a.Reservation(cmd.GetName())
	if r.GetSchedule() == nil || r.GetCreateRevision() != cmd.GetCreateRevision() {
		return problem.New(problem.Conflict, "reservation", "reservation %q was deleted or replaced", cmd.GetName())
	}
	a.PutReservation(cloneWith(r, func(n *berthv1.Reservation) { n.Upcoming, n.ModifyRevision = cmd.GetUpcoming(), a.Revision() }))
	return nil
}

func (a *applier) deleteReservation(cmd *berthv1.ReservationDeleted) error {
	if a.Reservation(cmd.GetName()) == nil {
		return problem.New(problem.NotFound, "reservation", "reservation %q not found", cmd.GetName())
	}
	a.DeleteReservation(cmd.GetName())
	return nil
}

// checkReservation returns an error if a reservation excluded the job from the node when the entry was
// proposed.
func (a *applier) checkReservation(job *berthv1.Job, nodeID, node string) error {
	if a.reserved == nil {
		a.reserved = map[string]*berthv1.Reservation{}
		for r := range a.Reservations() {
			if scheduler.ReservationHolds(r, a.Time()) {
				for _, id := range r.GetNodeIds() {
					a.reserved[id] = cmp.Or(a.reserved[id], r) // the first by name, as in the scheduler
				}
			}
		}
	}
	if reason := scheduler.ReservationRefuses(a.reserved[nodeID], job); reason != "" && !a.Node(nodeID).MaintainedBy(job.Maintenance()) {
		return problem.New(problem.Conflict, "node "+node, "%s", reason)
	}
	return nil
}
