package command

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// operateMachines applies an action to machines and follows it. It starts nothing unless the action
// is valid for all of them, and confirmed where it erases disks or interrupts a running system.
func (a *app) operateMachines(ctx context.Context, c *client.Client, f *machineFlags, action *berthv1.OperateMachineRequest, names []string) error {
	var requests []*berthv1.OperateMachineRequest
	var effects []string
	for _, name := range names {
		before, err := c.Machines.GetMachine(ctx, &berthv1.GetMachineRequest{Machine: name})
		if err != nil {
			return err
		}
		q := proto.CloneOf(action)
		q.Machine, q.DryRun = before.GetId(), true
		after, err := c.Machines.OperateMachine(ctx, q)
		if err != nil {
			return err
		}
		if effect := machineEffect(action.GetAction(), before, after); effect != "" {
			effects, q.CheckRevision = append(effects, effect), before.GetOrderRevision()
		}
		q.DryRun = false
		requests = append(requests, q)
	}
	if err := a.confirm(f.yes || len(effects) == 0, "%s?", capitalize(ui.OneLine(strings.Join(effects, "; ")))); err != nil {
		return err
	}
	var started []*berthv1.Machine
	for _, q := range requests {
		m, err := c.Machines.OperateMachine(ctx, q)
		if err != nil {
			return err
		}
		started = append(started, m)
	}
	return a.finishMachines(ctx, c, f, started...)
}

// machineEffect describes what needs confirmation, or returns "". A retry needs none, because it
// repeats an earlier request, unless the machine's record was restored from a snapshot.
func machineEffect(action string, before, after *berthv1.Machine) string {
	op := after.GetOperation()
	switch {
	case !after.Busy(), action == "resume", action == "retry" && !before.GetRestored():
	case op.Destructive() && len(op.GetDisks()) == 0:
		return "boot an installer on " + after.GetName() + ", which may erase any disk"
	case op.Destructive():
		return "erase " + diskLabels(op) + " of " + after.GetName()
	case (action == "inspect" || action == "rescue") && (before.GetPhase() == berthv1.Machine_active || before.GetPhase() == berthv1.Machine_adopted):
		return "stop the running system on " + after.GetName()
	}
	return ""
}

func diskLabels(op *berthv1.MachineOperation) string {
	var labels []string
	for _, d := range op.GetDisks() {
		labels = append(labels, d.GetDisk().Label())
	}
	return strings.Join(labels, ", ")
}

// machineAction returns a command that applies q. prepare may be nil.
func (a *app) machineAction(use, short, long string, q *berthv1.OperateMachineRequest, prepare func() error) *cobra.Command {
	var f machineFlags
	cmd := a.machineLeaf(use, short, long, func(ctx context.Context, c *client.Client, names []string) error {
		if prepare != nil {
			if err := prepare(); err != nil {
				return err
			}
		}
		return a.operateMachines(ctx, c, &f, q, names)
	})
	cmd.Example = "  berth machine " + q.GetAction() + " m14"
	f.register(cmd, q.GetAction() != "maintenance" && q.GetAction() != "adopt")
	return cmd
}

func (a *app) machineInspect() *cobra.Command {
	return a.machineAction("inspect NAME...", "Reboot machines into the ramdisk to update their inventory",
		"Writes to no disk. A running system is booted again afterwards. `berth machine status` shows the inventory.",
		&berthv1.OperateMachineRequest{Action: "inspect"}, nil)
}

func (a *app) machineClean() *cobra.Command {
	q := &berthv1.OperateMachineRequest{Action: "clean"}
	cmd := a.machineAction("clean NAME...", "Erase the disks of machines and make them available to any job", "Stop the machine's job first.", q, nil)
	cmd.Example += "\n  berth machine clean m14 -method secure-erase -disk S64FNE0R"
	cmd.Flags().StringVar(&q.Method, "method", "", "`method`: metadata, discard or secure-erase (default: the machine's)")
	cmd.Flags().StringSliceVar(&q.Disks, "disk", nil, "erase only this `disk`, given by serial, WWN or name; repeatable")
	return cmd
}

func (a *app) machineReinstall() *cobra.Command {
	return a.machineAction("reinstall NAME...", "Install the job's image again, and keep the data disks",
		"Overwrites the root disk and erases the job's wipe_disks. The allocation stays on the machine.",
		&berthv1.OperateMachineRequest{Action: "reinstall"}, nil)
}

func (a *app) machineAdopt() *cobra.Command {
	q, owner := &berthv1.OperateMachineRequest{Action: "adopt"}, &berthv1.MachineOwner{}
	cmd := a.machineAction("adopt NAME...", "Keep the systems on machines as they are",
		"With -job and -group, the next instance of that group takes over the machine without reinstalling it.", q, func() error {
			if owner.GetJob()+owner.GetGroup() == "" {
				return nil
			}
			owner.Namespace, q.Owner = cmp.Or(a.flags.currentNamespace(a.Getenv), "default"), owner
			return nil
		})
	cmd.Example += "\n  berth machine adopt m14 m15 -job storage -group machine"
	cmd.Flags().StringVar(&owner.Job, "job", "", "`job` that takes over the system")
	cmd.Flags().StringVar(&owner.Group, "group", "", "`group` of that job")
	return cmd
}

// switchTo returns a prepare function that replaces the action if a flag is set.
func switchTo(q *berthv1.OperateMachineRequest, flag *bool, action string) func() error {
	return func() error {
		if *flag {
			q.Action = action
		}
		return nil
	}
}

func (a *app) machineRescue() *cobra.Command {
	var exit bool
	q := &berthv1.OperateMachineRequest{Action: "rescue"}
	cmd := a.machineAction("rescue NAME...", "Boot machines into a rescue shell", "The shell is on the serial console: `berth machine console NAME`.", q, switchTo(q, &exit, "unrescue"))
	cmd.Example += "\n  berth machine rescue -exit m14"
	cmd.Flags().BoolVar(&exit, "exit", false, "leave rescue mode, and boot the installed system if it was running")
	return cmd
}

func (a *app) machineMaintenance() *cobra.Command {
	var off bool
	q := &berthv1.OperateMachineRequest{Action: "maintenance"}
	cmd := a.machineAction("maintenance NAME...", "Suspend placement, operations and fencing on machines",
		"A running system is not affected. Power, console and sensors keep working.", q, func() error {
			if off && q.GetReason() != "" {
				return problem.New(problem.Invalid, "-reason", "-reason cannot be combined with -off")
			}
			return switchTo(q, &off, "resume")()
		})
	cmd.Example += " -reason 'replacing a DIMM'\n  berth machine maintenance -off m14"
	cmd.Flags().StringVar(&q.Reason, "reason", "", "`text` that `berth machine list` shows")
	cmd.Flags().BoolVar(&off, "off", false, "end the maintenance, and restart a suspended operation")
	return cmd
}

func (a *app) machineRetry() *cobra.Command {
	return a.machineAction("retry NAME...", "Lift the quarantine of machines and repeat the failed operation",
		"After a snapshot restore, it also confirms that the machine's record is current.", &berthv1.OperateMachineRequest{Action: "retry"}, nil)
}
