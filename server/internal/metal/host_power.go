package metal

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// hostShutdownGrace is how long a host that goes to sleep may take to shut down.
const hostShutdownGrace = 5 * time.Minute

// MachinesByHost returns the machines that name each host.
func MachinesByHost(view *state.View) map[string][]*berthv1.Machine {
	all := map[string][]*berthv1.Machine{}
	for m := range view.Machines("") {
		if name := hostName(m); name != "" {
			all[name] = append(all[name], m)
		}
	}
	return all
}

// PowerObstacle returns why the host on a machine cannot be powered off or on now, or "".
func PowerObstacle(m *berthv1.Machine) string {
	switch name := "machine " + m.GetName() + " "; {
	case m == nil:
		return "its machine was deleted"
	case m.GetQuarantine() != nil:
		return name + "is quarantined: " + m.GetQuarantine().GetProblem().GetReason()
	case halted(m) || m.Busy():
		return name + unavailable(m)
	case m.GetPhase() != berthv1.Machine_active && m.GetPhase() != berthv1.Machine_adopted:
		return name + "runs no system"
	case m.GetConductor().GetNodeId() == "":
		return name + "has no conductor"
	}
	return ""
}

// PowerHost starts to shut down or to boot the host on a machine, which keeps its allocation. reason identifies the
// request: a machine whose current or last operation has that reason is left alone.
func (c *Controller) PowerHost(ctx context.Context, machineID string, on bool, reason string) error {
	_, err := c.update(ctx, machineID, func(ch *change) error {
		switch m, why := ch.m, PowerObstacle(ch.m); {
		case m.GetOperation().GetReason() == reason || m.GetLastOperation().GetReason() == reason:
		case why != "":
			return problem.New(problem.Unavailable, "", "%s", why)
		case on:
			ch.start(m.GetPhase(), berthv1.MachineOperation_boot, reason)
		default:
			op := ch.start(m.GetPhase(), berthv1.MachineOperation_power_off, reason)
			op.Sleep, op.Grace = true, durationpb.New(max(hostShutdownGrace, ch.task().GetKillTimeout().AsDuration()))
		}
		return nil
	})
	return err
}

// Watts returns the power that a machine draws, or nil if its BMC does not report it.
func (a *Service) Watts(ctx context.Context, m *berthv1.Machine) *float64 {
	command := &berthv1.MachineCommand{Command: &berthv1.MachineCommand_Sensors{Sensors: &berthv1.GetMachineSensorsRequest{OnlyWatts: true}}}
	frame, err := machineService{a: a}.call(ctx, m, command)
	if err != nil || frame.GetMachineSensors() == nil {
		return nil
	}
	return frame.GetMachineSensors().Watts
}
