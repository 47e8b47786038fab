package reconcile

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// betweenPeriods reports whether the job has a recurring reservation that is not active.
func (r *reconciler) betweenPeriods() bool {
	return r.Reservation != nil && !scheduler.ReservationHolds(r.Reservation, r.Now)
}

// wakeAtPeriodEnd schedules an evaluation for the end of the current period of the job's reservation.
func (r *reconciler) wakeAtPeriodEnd() {
	if r.Reservation != nil && !r.betweenPeriods() && !r.Reservation.GetSchedule().GetKeepRunning() {
		r.wake(scheduler.ReservationChange(r.Reservation, r.Now))
	}
}

// enforcePeriod stops an allocation outside the periods of its reservation, and returns it with that
// change applied. As after any stop, its instance is then asked for again, which uses no retry.
func (r *reconciler) enforcePeriod(g *group, a *berthv1.Alloc) *berthv1.Alloc {
	if r.Reservation == nil || r.Reservation.GetSchedule().GetKeepRunning() || !active(a) || !r.betweenPeriods() || !r.nodeUp(a) || r.wantsNoAllocs() {
		return a
	}
	stopped := a.ShallowCopy()
	stopped.Desired, stopped.DesiredReason = berthv1.Alloc_stop, "the period of reservation "+r.Reservation.GetName()+" has ended"
	if g.spec.GetCheckpoint() != nil || r.restartsTogether(g) {
		stopped.StopCause = berthv1.Alloc_drain_deadline // agents take a checkpoint, and a gang uses no retry
	}
	r.change(a, &berthv1.AllocChange{Desired: berthv1.Alloc_stop.Enum(), DesiredReason: stopped.GetDesiredReason(), StopCause: stopped.GetStopCause()})
	g.outcome.Stopped++
	return stopped
}
