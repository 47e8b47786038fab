package power

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/metal"
)

const (
	drainTimeout = 30 * time.Minute
	// stopTimeout covers a slow shutdown, the conductor's attempts and the timeout of the node's heartbeats.
	stopTimeout = 15 * time.Minute
	// silenceTimeout is how long an agent may seem alive after its machine was confirmed off.
	silenceTimeout = 3 * time.Minute
	// defaultWakeTimeout applies after the removal of the power block.
	defaultWakeTimeout = 15 * time.Minute
	wattsTimeout       = 5 * time.Second
	// restoreWindow is how close to the start of a term a host must have gone down for a restore to explain it. Machines
	// stay marked as restored, and a host that an operator powers off later must stay off.
	restoreWindow = 30 * time.Minute
)

// advance takes the next step of a host that the pool holds.
func (r *round) advance(ctx context.Context, n *berthv1.Node) error {
	p := n.GetHold().GetPower()
	request := r.request(n)
	if p.GetPhase() != berthv1.HostPower_failed { // its reason is that of the failure
		request = cmp.Or(request, p.GetReason())
	}
	switch phase := p.GetPhase(); {
	case phase == berthv1.HostPower_draining:
		return r.watchDrain(ctx, n)
	case r.record.loanOf(n) != nil: // see advanceLoan
	case phase == berthv1.HostPower_stopping:
		return r.powerOff(ctx, n)
	case n.GetStatus() == berthv1.Node_ready:
		return r.release(ctx, n, "awake", "")
	case phase == berthv1.HostPower_waking:
		return r.powerOn(ctx, n)
	case phase == berthv1.HostPower_failed && (r.policy.GetPower() == nil || n.GetHold().GetOverridden()):
		return r.release(ctx, n, "fail", "it counts as down from now on")
	case phase == berthv1.HostPower_failed && r.since(p.GetSince()) < retryAfter:
	case request != "" && r.mayWake() && (!r.frozen() || r.policy.GetPower() == nil):
		return r.wake(ctx, n, request)
	}
	return nil
}

// enter stores a host's next phase. edit may be nil.
func (r *round) enter(ctx context.Context, n *berthv1.Node, phase berthv1.HostPower_Phase, edit func(*berthv1.HostPower)) error {
	p := proto.CloneOf(n.GetHold().GetPower())
	if p.GetPhase() != phase {
		p.Phase, p.Since = phase, timestamppb.New(r.now)
	}
	if r.acted = true; edit != nil {
		edit(p)
	}
	return r.ops().SetPower(ctx, n, r.owner, p, nil)
}

// release returns a host to service.
func (r *round) release(ctx context.Context, n *berthv1.Node, action, reason string) error {
	r.record.endSleep(n, r.now, "it was powered on from outside the pool")
	r.spare = nil
	if err := r.note(ctx, n.GetName(), action, reason); err != nil {
		return err
	}
	return r.ops().Release(ctx, n.GetId(), r.owner)
}

// keep cancels a drain.
func (r *round) keep(ctx context.Context, n *berthv1.Node, reason string) error {
	return r.release(ctx, n, "keep", reason)
}

// giveUp returns a host to service after a failed step.
func (r *round) giveUp(ctx context.Context, n *berthv1.Node, step, reason string) error {
	r.record.addFailure(r.now, n.GetId(), n.GetName(), step, reason)
	return r.release(ctx, n, "fail", reason)
}

// watchDrain cancels a drain that has met an obstacle. adjust completes the others.
func (r *round) watchDrain(ctx context.Context, n *berthv1.Node) error {
	p := n.GetHold().GetPower()
	if why := r.objection(n); why != "" {
		return r.keep(ctx, n, why)
	}
	if n.GetDrain().GetDoneTime() == nil && r.since(p.GetSince()) > drainTimeout {
		return r.giveUp(ctx, n, stepDrain, fmt.Sprintf("its work did not move within %s", drainTimeout))
	}
	return nil
}

// stop commits to giving up a drained host. The caller has just checked that nothing needs the host, and the FSM checks
// that it is still empty.
func (r *round) stop(ctx context.Context, n *berthv1.Node) error {
	return r.enter(ctx, n, berthv1.HostPower_stopping, func(p *berthv1.HostPower) { p.IdleWatts = r.watts(ctx, p) })
}

func (r *round) watts(ctx context.Context, p *berthv1.HostPower) *float64 {
	ctx, cancel := context.WithTimeout(ctx, wattsTimeout)
	defer cancel()
	return r.Machines.Watts(ctx, r.view.Machine(p.GetMachineId()))
}

// operation returns the reason of the machine operation for a host's current phase, which also identifies it.
func (r *round) operation(p *berthv1.HostPower, verb string) string {
	return fmt.Sprintf("node pool %s %s its host (%s)", r.pool, verb, p.GetSince().AsTime().Format(time.RFC3339))
}

// powerOff advances a host that is stopping. It is off once its BMC says so and its agent is silent.
func (r *round) powerOff(ctx context.Context, n *berthv1.Node) error {
	p := n.GetHold().GetPower()
	m, reason := r.view.Machine(p.GetMachineId()), r.operation(p, "powers off")
	done, started := m.GetLastOperation().GetReason() == reason, m.GetOperation().GetReason() == reason
	alive := n.GetStatus() == berthv1.Node_ready
	switch {
	case done && !alive:
		err := r.enter(ctx, n, berthv1.HostPower_off, func(p *berthv1.HostPower) { p.OffTime, p.OffWatts = p.GetSince(), r.watts(ctx, p) })
		if err != nil {
			return err
		}
		return r.note(ctx, n.GetName(), "sleep", "")
	case done && min(r.now.Sub(finishTime(m.GetLastOperation())), r.now.Sub(r.firstRound)) > silenceTimeout:
		if err := r.Machines.Controller.PowerHost(ctx, m.GetId(), true, r.operation(p, "undoes the power-off of")); err != nil {
			r.Log.Warn("cannot power a machine on again", "machine", m.GetName(), "error", err)
		}
		return r.giveUp(ctx, n, stepPowerOff, fmt.Sprintf("its agent kept running while machine %s was off, so the BMC may be that of another host", m.GetName()))
	case done || started && m.Busy() && (alive || r.since(p.GetSince()) < stopTimeout):
		return nil // the host must not return to service while the operation may cut its power
	case !started && alive && r.objection(n) != "":
		return r.keep(ctx, n, r.objection(n))
	case !started && metal.PowerObstacle(m) == "":
		return r.Machines.Controller.PowerHost(ctx, m.GetId(), false, reason)
	case alive:
		return r.giveUp(ctx, n, stepPowerOff, metal.PowerObstacle(m))
	}
	return r.failWake(ctx, n, "its power state is unknown: "+metal.PowerObstacle(m))
}

// finishTime returns the latest time that an operation has recorded.
func finishTime(op *berthv1.MachineOperation) time.Time {
	t := op.GetCreateTime().AsTime()
	for _, stage := range op.GetProgress().GetStages() {
		if finished := cmp.Or(stage.GetFinishTime(), stage.GetStartTime()).AsTime(); finished.After(t) {
			t = finished
		}
	}
	return t
}

// wake starts to power on a host. One that is still stopping is woken as soon as it is off.
func (r *round) wake(ctx context.Context, n *berthv1.Node, reason string) error {
	phase := n.GetHold().GetPower().GetPhase()
	if phase != berthv1.HostPower_stopping {
		r.Log.Info("waking a host", "pool", r.pool, "host", n.GetName(), "reason", reason)
		if !r.record.endSleep(n, r.now, reason) && phase == berthv1.HostPower_failed {
			r.record.addEvent(r.now, n.GetName(), "wake", reason)
		}
		if err := r.record.save(ctx, r.Leader()); err != nil {
			return err
		}
		phase, r.wakes = berthv1.HostPower_waking, r.wakes+1
	}
	return r.enter(ctx, n, phase, func(p *berthv1.HostPower) { p.Reason, p.OffTime = reason, nil })
}

// powerOn advances a host that is waking and not yet ready.
func (r *round) powerOn(ctx context.Context, n *berthv1.Node) error {
	p := n.GetHold().GetPower()
	m, timeout := r.view.Machine(p.GetMachineId()), cmp.Or(r.policy.GetPower().GetWakeTimeout().AsDuration(), defaultWakeTimeout)
	reason := r.operation(p, "wakes")
	switch late := r.since(p.GetSince()) >= timeout; {
	case late && m.GetLastOperation().GetReason() == reason:
		return r.failWake(ctx, n, fmt.Sprintf("machine %s is on, but the agent did not connect within %s", m.GetName(), timeout))
	case m.GetLastOperation().GetReason() == reason:
		return nil
	case late || m == nil || m.GetQuarantine() != nil || m.GetMaintenance() != "":
		return r.failWake(ctx, n, cmp.Or(metal.PowerObstacle(m), "its machine was not powered on in time"))
	}
	if err := r.Machines.Controller.PowerHost(ctx, m.GetId(), true, reason); !problem.Is(err, problem.Unavailable) {
		return err
	}
	return nil // a conductor may take the machine before the timeout
}

func (r *round) failWake(ctx context.Context, n *berthv1.Node, reason string) error {
	if err := r.enter(ctx, n, berthv1.HostPower_failed, func(p *berthv1.HostPower) { p.Reason = clip(reason) }); err != nil {
		return err
	}
	return r.note(ctx, n.GetName(), "fail", reason)
}

// recoverRestored powers on a host that went to sleep after the restored snapshot was saved, and so counts as down.
func (r *round) recoverRestored(ctx context.Context, n *berthv1.Node) error {
	machines := r.machines[n.GetName()]
	if r.policy.GetPower() == nil || n.GetStatus() != berthv1.Node_down || n.GetHold() != nil || n.GetEligibility() != berthv1.Node_eligible || len(machines) != 1 {
		return nil
	}
	const reason = "its host may have been asleep when a snapshot was restored"
	m := machines[0]
	fenced := m.GetFenceTime().AsTime().After(n.GetStatusTime().AsTime())
	restored := m.GetRestored() && n.GetStatusTime().AsTime().Sub(r.firstRound).Abs() < restoreWindow
	if !restored || m.GetPower() != berthv1.Machine_off || fenced || metal.PowerObstacle(m) != "" || m.GetLastOperation().GetReason() == reason || !r.mayWake() {
		return nil
	}
	r.wakes++
	return r.Machines.Controller.PowerHost(ctx, m.GetId(), true, reason)
}
