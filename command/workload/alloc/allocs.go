package alloc

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/storage"
	"github.com/berthd/berth/command/traffic"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/command/workload/queue"
	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Commands returns `berth alloc`.
func Commands(a *cli.App) *cobra.Command {
	cmd := a.Group("alloc", "Inspect and control allocations", "",
		cli.ListOf(allocStatus(a), "List allocations"), allocStatus(a), allocLogs(a), allocExec(a), allocStop(a), storage.AllocStartEmpty(a), allocRestart(a), allocSignal(a), allocFS(a))
	cmd.AddCommand(vm.AllocCommands(a)...)
	return cmd
}

func allocStatus(a *cli.App) *cobra.Command {
	var long bool
	var filter string
	cmd := a.Remote("status [ALLOC]", "Show an allocation and its tasks",
		"ALLOC is an ID or a unique prefix. Without ALLOC, lists the allocations in the namespace.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 1 {
				return ShowAlloc(ctx, a, c, args[0])
			}
			allocs, err := client.All(ctx, c.Allocs.ListAllocs, &berthv1.ListAllocsRequest{Filter: filter}, (*berthv1.ListAllocsResponse).GetAllocs)
			if err != nil {
				return err
			}
			return cli.ShowList(a, allocs, func() {
				a.PrintAllocs(allocs, long, true)
			})
		})
	cli.RegisterFilter(cmd, &filter, `status == "running"`)
	cli.RegisterLong(cmd, &long)
	cmd.ValidArgsFunction = a.CompleteAllocs
	return a.WithOutput(cmd)
}

// ShowAlloc prints the status of an allocation.
func ShowAlloc(ctx context.Context, a *cli.App, c *client.Client, id string) error {
	alloc, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id})
	if err != nil {
		return err
	}
	if a.Structured() {
		return a.Show(alloc, nil)
	}
	printAlloc(a, alloc, NodesOfPorts(ctx, c.Nodes, alloc)[alloc.GetId()])
	printDiskUsage(ctx, a, c.Allocs, alloc)
	s, err := c.Services.ListAllocServices(ctx, &berthv1.ListAllocServicesRequest{AllocId: alloc.GetId()})
	if err != nil {
		return err
	}
	traffic.PrintAllocServices(a, s.GetInstances())
	return nil
}

func printAlloc(a *cli.App, alloc *berthv1.Alloc, node *berthv1.Node) {
	status := cli.AllocStatusText(alloc)
	a.Printf("%s[%d] of %s v%d  %s", a.Paint(ui.Bold, alloc.GetGroup()), alloc.GetIndex(), alloc.GetJob(), alloc.GetJobVersion(), a.Status(status))
	if r := alloc.GetStatusReason(); r != "" {
		a.Printf(" (%s)", ui.OneLine(r))
	}
	a.Printf("\nid %s  on %s  placed %s\n", alloc.GetId(), cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), ui.Ago(alloc.GetCreateTime()))
	if r := alloc.GetRestore(); r != nil {
		a.Printf("%s\n", ui.OneLine(r.GetSummary()))
	}
	if n := alloc.GetAttempt(); n > 0 {
		a.Printf("member of a gang, attempt %d\n", n)
	}
	if alloc.GetCanary() {
		a.Printf("canary, waiting for promotion\n")
	}
	printStandby(a, alloc)
	if b := alloc.GetAssignment().GetBestEffort(); b != nil {
		a.Printf("best effort: %s + %s that other work does not use\n", ui.Millicores(b.GetCpuMilli()), ui.MiB(b.GetMemoryMib()))
	}
	if h := alloc.GetHealth(); h != berthv1.Alloc_undecided {
		a.Printf("became %s %s\n", a.Status(h.String()), ui.Ago(alloc.GetHealthTime()))
	}
	if alloc.GetDesired() != berthv1.Alloc_run {
		label := "desired status " + alloc.GetDesired().String()
		if alloc.GetDesired() == berthv1.Alloc_evict {
			label = "evicted"
		}
		a.Printf("%s: %s\n", label, cmp.Or(ui.OneLine(alloc.GetDesiredReason()), "no reason given"))
	}
	if p := alloc.GetPreviousAlloc(); p != "" {
		relation := "replaces"
		if alloc.Awaits() {
			relation = "will take over from"
		}
		a.Printf("%s %s\n", relation, ui.ShortID(p))
	}
	if n := alloc.GetNextAlloc(); n != "" {
		a.Printf("replaced by %s\n", ui.ShortID(n))
	}
	if at := cli.RescheduleTime(alloc); at != nil {
		a.Printf("will be rescheduled %s, after %s\n", ui.Ago(at), ui.Count(len(alloc.GetReschedules()), "previous attempt"))
	}
	for _, g := range alloc.GetAssignment().GetAttachments() {
		a.Printf("network %s  %s  %s\n", g.GetNetwork(), strings.Join(g.GetAddresses(), " "), g.GetMac())
	}
	for _, p := range alloc.GetAssignment().GetPorts() {
		a.Printf("port %s  %s\n", p.GetName(), formatPort(p, node))
	}
	grants := map[string]*berthv1.TaskGrant{}
	for _, g := range alloc.GetAssignment().GetTasks() {
		grants[g.GetTask()] = g
	}
	for _, t := range alloc.GetTasks() {
		printTask(a, t, grants[t.GetTask()])
		delete(grants, t.GetTask())
	}
	for _, name := range cli.SortedKeys(grants) { // tasks that the agent has not reported yet
		printTask(a, &berthv1.TaskState{Task: name}, grants[name])
	}
}

func printTask(a *cli.App, t *berthv1.TaskState, grant *berthv1.TaskGrant) {
	phase := t.GetPhase().String()
	if t.GetFailed() {
		phase = "failed"
	}
	a.Printf("\ntask %s  %s", a.Paint(ui.Bold, t.GetTask()), a.Status(phase))
	if t.GetPid() != 0 {
		a.Printf("  pid %d", t.GetPid())
	}
	if c := t.GetCondition(); c != "" {
		a.Printf("  %s", a.Status(c))
	}
	if t.GetRestarts() > 0 {
		a.Printf("  %s", ui.Count(t.GetRestarts(), "restart"))
	}
	a.Printf("\n")
	printResidency(a, t.GetStandby())
	if digest := t.GetImageDigest(); digest != "" {
		a.Printf("  image %s\n", digest)
	}
	for _, address := range t.GetAddresses() {
		a.Printf("  address %s\n", address)
	}
	if g := formatGuest(t.GetGuest()); g != "" {
		a.Printf("  guest %s\n", g)
	}
	if m := t.GetMigration(); m != nil {
		a.Printf("  %s\n", vm.FormatMigration(m))
	}
	if blocker := t.GetStays(); blocker != nil {
		a.Printf("  %s\n", cli.FormatMigrationBlocker(blocker))
	}
	if g := formatGrant(grant); g != "" {
		a.Printf("  granted %s\n", g)
	}
	for _, e := range t.GetEvents() {
		a.Printf("  %-9s  %s\n", ui.Ago(e.GetTime()), follow.FormatEvent(e))
	}
}

// formatGuest formats the information from the guest agent.
func formatGuest(g *berthv1.Guest) string {
	var parts []string
	for _, field := range append([]string{g.GetHostname(), g.GetOs()}, g.GetAddresses()...) {
		if field != "" {
			parts = append(parts, field)
		}
	}
	return strings.Join(parts, ", ")
}

// formatGrant formats the exact resources granted to a task.
func formatGrant(g *berthv1.TaskGrant) string {
	var parts []string
	for _, c := range g.GetCells() {
		var resources []string
		if c.GetCpus() != "" {
			resources = append(resources, "CPUs "+c.GetCpus())
		}
		if c.GetCpuMilli() > 0 {
			resources = append(resources, ui.Millicores(c.GetCpuMilli())+" shared")
		}
		if c.GetMemoryMib() > 0 {
			resources = append(resources, ui.MiB(c.GetMemoryMib()))
		}
		for _, h := range c.GetHugepages() {
			resources = append(resources, fmt.Sprintf("%d pages of %s", h.GetCount(), bytesize.Format(h.GetSizeKib()<<10)))
		}
		parts = append(parts, strings.Join(resources, " + ")+fmt.Sprintf(" on cell %d", c.GetCell()))
	}
	for _, d := range g.GetDevices() {
		parts = append(parts, d.GetKind()+" "+d.GetId())
	}
	return strings.Join(parts, "; ")
}

func allocStop(a *cli.App) *cobra.Command {
	var detach, reschedule, force bool
	cmd := a.Remote("stop ALLOC", "Stop an allocation and let its job replace it",
		"To avoid a replacement, stop the job or scale it down instead.\nWith -force, an allocation on a node that is down is marked as terminated, "+
			"which lets a stateful group start its replacement. First make sure that the allocation is no longer running.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if err := a.ConfirmIf(force, "Are you sure that %s is no longer running?", args[0]); err != nil {
				return err
			}
			r, err := c.Allocs.StopAlloc(ctx, &berthv1.StopAllocRequest{AllocId: args[0], Reschedule: reschedule, Force: force})
			if err != nil {
				return err
			}
			if detach || r.GetEvaluationId() == "" {
				a.Printf("Stopping %s.\n", args[0])
				return nil
			}
			e, err := c.WaitEvaluation(ctx, r.GetEvaluationId())
			if err != nil {
				return err
			}
			queue.PrintEvaluation(a, e)
			return nil
		})
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the evaluation")
	cmd.Flags().BoolVar(&reschedule, "reschedule", false, "place the replacement on another node, if one has capacity")
	cmd.Flags().BoolVar(&force, "force", false, "mark an allocation on a node that is down as terminated; asks for confirmation")
	a.WithYes(cmd)
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

func allocRestart(a *cli.App) *cobra.Command {
	var task string
	cmd := a.Remote("restart ALLOC", "Restart an allocation's tasks in place", "",
		func(ctx context.Context, c *client.Client, args []string) error {
			if _, err := c.Allocs.RestartAlloc(ctx, &berthv1.RestartAllocRequest{AllocId: args[0], Task: task}); err != nil {
				return err
			}
			a.Printf("Restarted %s.\n", cmp.Or(task, "all tasks of "+args[0]))
			return nil
		})
	cli.RegisterTask(cmd, &task, "all tasks")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

func allocSignal(a *cli.App) *cobra.Command {
	var task string
	signal := "SIGHUP"
	cmd := a.Remote("signal ALLOC", "Send a signal to an allocation's tasks", "",
		func(ctx context.Context, c *client.Client, args []string) error {
			if _, err := c.Allocs.SignalAlloc(ctx, &berthv1.SignalAllocRequest{AllocId: args[0], Task: task, Signal: signalName(signal)}); err != nil {
				return err
			}
			a.Printf("Sent %s to %s.\n", signalName(signal), cmp.Or(task, "all tasks of "+args[0]))
			return nil
		})
	cmd.Flags().StringVarP(&signal, "signal", "s", "SIGHUP", "`signal` to send, such as SIGHUP or USR1")
	cli.RegisterTask(cmd, &task, "all tasks")
	cmd.ValidArgsFunction = a.CompleteAllocs
	return cmd
}

// signalName normalizes a signal name, adding the SIG prefix if it is missing.
func signalName(s string) string {
	s = strings.ToUpper(strings.TrimSpace(s))
	if s == "" || strings.HasPrefix(s, "SIG") || strings.Trim(s, "0123456789") == "" {
		return s
	}
	return "SIG" + s
}
