package fsm

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// setPower replaces an allocation's power state with a newer one.
func (a *applier) setPower(n *berthv1.Alloc, power *berthv1.Power) {
	if power.GetSequence() > n.GetPower().GetSequence() {
		n.Power, n.AssignRevision = power, a.Revision()
	}
}

// applyGuestShutdown powers an instance off if its agent reports a stop that was not ordered.
func (a *applier) applyGuestShutdown(n *berthv1.Alloc) {
	sequence := n.GetPower().GetSequence()
	if !n.PoweredOff() && slices.ContainsFunc(n.GetTasks(), func(t *berthv1.TaskState) bool {
		return t.GetPower().GetOff() && t.GetPower().GetSequence() == sequence
	}) {
		a.setPower(n, &berthv1.Power{Off: true, Sequence: sequence + 1, ByGuest: true})
	}
}
