package reconcile

import (
	"fmt"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// change records a change to an allocation.
func (r *reconciler) change(a *berthv1.Alloc, c *berthv1.AllocChange) {
	c.AllocId = a.GetId()
	r.result.Changes = append(r.result.Changes, c)
}

// lost returns the change that marks an allocation lost. The allocation is stopped if its node
// returns.
func lost(reason string) *berthv1.AllocChange {
	return &berthv1.AllocChange{
		Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reason,
		Status: berthv1.Alloc_lost.Enum(), StatusReason: reason,
	}
}

// stop records that an allocation is to stop.
func (r *reconciler) stop(g *group, a *berthv1.Alloc, reason string) {
	r.change(a, &berthv1.AllocChange{Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reason})
	g.outcome.Stopped++
	r.live++ // until its agent reports the exit
}

// markLost marks an allocation as lost.
func (r *reconciler) markLost(g *group, a *berthv1.Alloc) {
	r.change(a, lost(r.lostReason(a)))
	g.outcome.Stopped++
}

// askForNew asks for an instance at an empty index, as the successor of a stopped allocation if
// there is one. Consecutive new instances share one Ask.
func (r *reconciler) askForNew(g *group, index uint32) {
	if stopped := g.stopped[index]; stopped != nil {
		ask := Ask{Index: index, Previous: stopped}
		if stopped.GetMoved() {
			ask.Penalised = stopped.GetNodeId()
		}
		r.ask(g, ask)
		return
	}
	if n := len(r.result.Asks); n > 0 && g.heads[index] == nil && g.powerOf(index) == nil {
		if last := &r.result.Asks[n-1]; last.Group == g.placementVersion() && !last.Canary && last.Standby == g.isStandby(index) && last.Power == nil && last.Previous == nil && last.Node == "" && last.Index+uint32(last.Count) == index {
			last.Count++
			g.countAsk(last)
			r.waiting++
			return
		}
	}
	r.ask(g, Ask{Index: index})
}

// placementVersion returns the version of the group that ordinary instances are placed from.
func (g *group) placementVersion() *berthv1.Group {
	if g.base != nil {
		return g.base.GroupNamed(g.spec.GetName())
	}
	return g.spec
}

// ask records an instance to be placed.
func (r *reconciler) ask(g *group, ask Ask) {
	if r.refusesRequeue(g, ask) {
		r.failed++
		return
	}
	if !r.followDisks(g, &ask) {
		r.waiting++
		g.missing++
		return
	}
	ask.Group, ask.Count = g.spec, 1
	if ask.Attempt == 0 && r.isGang(g) {
		ask.Attempt = ask.Previous.GetAttempt() + 1
	}
	if g.base != nil && !ask.Canary {
		ask.Group, ask.Job = g.placementVersion(), g.base
	}
	r.inheritPower(g, &ask)
	ask.Standby = g.isStandby(ask.Index) && !ask.Canary && !ask.Incoming && !ask.Power.GetOff() && !ask.Wakes
	r.result.Asks = append(r.result.Asks, ask)
	g.countAsk(&ask)
	if !ask.Replaces && !ask.Incoming {
		r.waiting++
	}
}

// countAsk counts one more instance to be placed.
func (g *group) countAsk(ask *Ask) {
	if g.outcome.Wanted++; ask.Standby {
		g.standbyAsked++
	}
}

// wake schedules another evaluation no later than at.
func (r *reconciler) wake(at time.Time) {
	if r.result.Wake.IsZero() || at.Before(r.result.Wake) {
		r.result.Wake = at
	}
}

// UpdatedReason returns the reason for stopping an allocation that spec replaces.
func UpdatedReason(spec *berthv1.Job) string { return fmt.Sprintf(reasonUpdated, spec.GetVersion()) }
