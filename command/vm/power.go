package vm

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// powerVerb is a command that calls PowerAlloc. doing and done report its progress.
type powerVerb struct{ name, action, short, long, doing, done string }

// power returns the verbs that stop, start and reboot a VM.
func (s Subject) power(a *cli.App) []*cobra.Command {
	const shutdown = "Presses the power button, and cuts the power after the timeout. "
	return []*cobra.Command{
		s.powerCommand(a, powerVerb{s.pick("stop", "poweroff"), berthv1.PowerStop, "Shut a VM down and keep it stopped",
			shutdown + "The VM keeps its disks and addresses, holds no CPU or memory, and stays stopped until " + s.pick("it is started.", "poweron."), "Stopping", "Stopped"}),
		s.powerCommand(a, powerVerb{s.pick("start", "poweron"), berthv1.PowerStart, "Start a stopped VM",
			"The VM starts on its node if it fits there, and otherwise on another" + s.pick(". ", ", as a new allocation. ") +
				"A VM with local volumes waits for their node. Without capacity or quota, the command fails and the VM starts once they are available.", "Starting", "Started"}),
		s.powerCommand(a, powerVerb{"reboot", berthv1.PowerReboot, "Shut a VM down and boot it again", shutdown + "The VM keeps its resources.", "Rebooting", "Rebooted"}),
	}
}

func (s Subject) powerCommand(a *cli.App, p powerVerb) *cobra.Command {
	var detach bool
	var timeout time.Duration
	var cmd *cobra.Command
	req := &berthv1.PowerAllocRequest{Action: p.action}
	order := func(ctx context.Context, c *client.Client, args []string) error {
		if req.AllocId = args[0]; cmd.Flags().Changed("grace") {
			req.Timeout = durationpb.New(timeout)
		}
		return orderPower(ctx, a, c, p, req, detach)
	}
	if s == ByAlloc {
		cmd = s.verb(a, p.name, "", p.short, p.long, nil, order)
	} else { // a VM without an allocation can be stopped and started too
		cmd = vmLeaf(a, p.name+" VM", p.short, p.long, func(ctx context.Context, c *client.Client, vm *berthv1.VMInfo, _ []string) error {
			if err := preparePower(ctx, a, c, vm, p.action); err != nil {
				return err
			} else if vm.GetAllocId() == "" {
				return report(ctx, a, "%s %s (on no host).", p.doing, vm.GetName())
			}
			return order(ctx, c, []string{vm.GetAllocId()})
		})
	}
	if p.action != berthv1.PowerStart {
		cmd.Flags().BoolVar(&req.Force, "force", false, "cut the power immediately; the guest loses unsaved data")
		cmd.Flags().DurationVar(&timeout, "grace", 0, "time that the guest has to shut down (default: "+s.pick("the VM's own timeout", "the task's kill_timeout")+")")
	}
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the VM")
	return a.WithOutput(cmd)
}

func orderPower(ctx context.Context, a *cli.App, c *client.Client, p powerVerb, req *berthv1.PowerAllocRequest, detach bool) error {
	var header metadata.MD
	alloc, err := c.Allocs.PowerAlloc(ctx, req, grpc.Header(&header))
	a.Warn(header.Get("berth-warning"))
	verb := p.doing
	if err == nil && !detach {
		verb = p.done
		alloc, err = watchPower(ctx, a, c, alloc)
	}
	if err != nil {
		return err
	}
	return showResult(ctx, a, alloc, func() {
		at := "on " + cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId())
		if a.VM == nil {
			at = ui.ShortID(alloc.GetId()) + " " + at
		}
		a.Printf("%s %s (%s).\n", verb, cli.Named(a, alloc.Name()), at)
	})
}

// watchPower waits until an instance has reached the power state of ordered, and returns its
// allocation, which may be a successor.
func watchPower(ctx context.Context, a *cli.App, c *client.Client, ordered *berthv1.Alloc) (*berthv1.Alloc, error) {
	const pollInterval = 2 * time.Second
	for current, idle := ordered, false; ; {
		req := &berthv1.GetAllocRequest{AllocId: current.GetId(), Index: current.GetModifyRevision(), Wait: durationpb.New(pollInterval)}
		state, hint := current.PowerState(), "for details, run: "+hint(a, "status", ui.ShortID(current.GetId()))
		replaced := current.Ended() && !current.Wanted()
		switch {
		case current.GetNextAlloc() != "":
			req = &berthv1.GetAllocRequest{AllocId: current.GetNextAlloc()}
		case current.GetRestore().Incomplete() && !ordered.PoweredOff():
			return nil, problem.New(problem.Conflict, "", "%s cannot start: %s", cli.Named(a, current.Name()), current.GetRestore().GetSummary()).WithRemedy("%s", hint)
		case current.PoweredOff() != ordered.PoweredOff():
			return nil, problem.New(problem.Conflict, "", "the power state of %s was changed again", cli.Named(a, current.Name())).WithRemedy("%s", hint)
		case state == berthv1.PowerStopped, state == "" && !current.PoweredOff() && current.Wanted() && current.GetStatus() == berthv1.Alloc_running:
			return current, nil
		case replaced && !idle: // its successor is about to be placed, and inherits the order
		case replaced && current.PoweredOff():
			return current, nil
		case current.GetStatus() == berthv1.Alloc_unknown, current.GetStatus() == berthv1.Alloc_lost, current.Terminal() && (current.Wanted() || !current.Stopped()):
			if a.VM.GetKind() == vmkind.VM.Name && !current.Terminal() {
				hint = afterHostFailure + "; " + hint
			}
			return nil, problem.New(problem.Unavailable, "", "the order is stored, but %s is %s: %s", cli.Named(a, current.Name()), current.GetStatus(),
				cmp.Or(ui.OneLine(cli.AllocReason(current)), "no reason given")).WithRemedy("%s", hint)
		case current.Stopped() && !current.PoweredOff() && (current.Wanted() || current.Ended() && idle): // a successor waits for the volumes to close
			if err := startObstacle(ctx, a, c, ordered); err != nil {
				return nil, err
			}
		}
		next, err := c.Allocs.GetAlloc(ctx, req)
		if ctx.Err() != nil {
			a.Note("Stopped watching; the order stays in effect. %s", cli.Capitalize(hint))
			return nil, &cli.ExitStatus{Code: cli.ExitInterrupted}
		}
		if err != nil {
			return nil, err
		}
		current, idle = next, next.GetId() == current.GetId() && next.GetModifyRevision() == current.GetModifyRevision()
	}
}

// startObstacle returns an error if the scheduler has found no capacity or quota to start a VM since
// it was ordered to. It prints the scheduler's explanation.
func startObstacle(ctx context.Context, a *cli.App, c *client.Client, ordered *berthv1.Alloc) error {
	if !explainBlocked(ctx, a, c, ordered.GetNamespace(), ordered.GetJob(), ordered.GetGroup(), ordered.GetModifyRevision(), false) {
		return nil
	}
	return problem.New(problem.Exhausted, "", "%s cannot start now; it starts when capacity and quota are available", cli.Named(a, ordered.Name())).
		WithRemedy("to cancel the start, run: %s", hint(a, "poweroff", ui.ShortID(ordered.GetId())))
}

// explainBlocked reports whether the scheduler has failed to place a group after a revision, and prints its explanation
// unless quiet is set. A group that only waits for other allocations to exit is not blocked.
func explainBlocked(ctx context.Context, a *cli.App, c *client.Client, namespace, job, group string, after uint64, quiet bool) bool {
	s, _ := c.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: namespace, Job: job}) // callers ask again
	e := s.GetEvaluation()
	if e.GetStatus() != berthv1.Evaluation_blocked || e.GetModifyRevision() <= after {
		return false
	}
	for _, g := range e.GetGroups() {
		x := g.GetExplanation()
		if g.GetGroup() != group || x == nil || len(g.GetPreemptions()) > 0 || len(x.GetFailed()) > 0 && x.GetFailed()[0].GetCheck() == "predecessor" {
			continue
		}
		if !quiet {
			a.PrintExplanation(x)
		}
		return true
	}
	return false
}
