package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// Commands returns `berth node`.
func Commands(core *cli.App) *cobra.Command {
	a := &app{core}
	return a.Group("node", "Inspect, drain and manage nodes", "",
		cli.ListOf(a.nodeStatus(), "List nodes"), a.nodeStatus(), a.nodeTopology(), a.nodePlace(),
		a.Delegate(program.Daemon, "node inventory", "Show the hardware of this host, without a cluster"),
		a.nodeDevice(), a.nodeEligibility(), a.nodeDrain(), a.nodeMaintain(), a.nodePower(), a.nodeWake(), a.nodeTaint(), a.nodeClear(), a.nodeCrashes(), a.nodeRemove())
}

func (a *app) nodeStatus() *cobra.Command {
	var long bool
	var filter string
	cmd := a.Remote("status [NODE]", "Show a node and its allocations",
		"NODE is a name, an ID or a unique ID prefix. Without NODE, lists all nodes.",
		func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 0 {
				return a.listNodes(ctx, c, filter, long)
			}
			return Show(ctx, a.App, c, args[0], long)
		})
	cli.RegisterFilter(cmd, &filter, `status == "ready"`)
	cli.RegisterLong(cmd, &long)
	cmd.ValidArgsFunction = a.CompleteNodes
	return a.WithOutput(cmd)
}

func (a *app) listNodes(ctx context.Context, c *client.Client, filter string, long bool) error {
	nodes, err := client.All(ctx, c.Nodes.ListNodes, &berthv1.ListNodesRequest{Filter: filter}, (*berthv1.ListNodesResponse).GetNodes)
	if err != nil {
		return err
	}
	hasConditions := slices.ContainsFunc(nodes, func(n *berthv1.Node) bool { return len(n.GetConditions()) > 0 })
	return cli.Table[*berthv1.Node]{
		Empty: "No nodes. Run `berth agent` on a host to add one.",
		Columns: []ui.Column{{Title: "NODE"}, {Title: "NAME", Shrink: 8}, {Title: "STATUS"}, {Title: "ELIGIBLE", Drop: 5},
			{Title: "POOL", Drop: 4}, {Title: "ARCH", Drop: 6}, {Title: "CORES", Right: true, Drop: 3}, {Title: "MEMORY", Right: true, Drop: 3},
			{Title: "DRIVERS", Drop: 2, Shrink: 8}, {Title: "ADDRESS", Drop: 7}, {Title: "VERSION", Drop: 8}, {Title: "CONDITIONS", Shrink: 12, Omit: !hasConditions}},
		Row: func(n *berthv1.Node) []any {
			cores, _, memory := hardwareSums(n.GetHardware())
			status := ui.Status(n.GetStatus().String())
			if n.GetHardware().GetSimulated() != "" {
				status.Text += " (simulated)"
			}
			return []any{cli.FormatID(n.GetId(), long), n.GetName(), status, eligibilityCell(n), n.GetPool(), n.GetArch(),
				cores, ui.MiB(memory), strings.Join(healthyDrivers(n), " "), n.GetAddress(), n.GetVersion(), conditionsCell(n)}
		},
	}.Show(a.App, nodes)
}

func eligibilityCell(n *berthv1.Node) ui.Cell {
	switch {
	case n.GetStatus() == berthv1.Node_asleep:
		return ui.Cell{Text: "-", Style: ui.Plain}
	case n.GetEligibility() == berthv1.Node_eligible:
		return ui.Cell{Text: "yes", Style: ui.Plain}
	case n.GetDrain().GetDoneTime() != nil:
		return ui.Cell{Text: "drained", Style: ui.Warn}
	case n.GetDrain() != nil:
		return ui.Cell{Text: "draining", Style: ui.Warn}
	}
	return ui.Cell{Text: "no", Style: ui.Warn}
}

// hardwareSums returns a node's total cores, threads and memory in MiB.
func hardwareSums(h *berthv1.Hardware) (cores, threads int, memory uint64) {
	for _, c := range h.GetCells() {
		cores += len(c.GetCores())
		for _, list := range c.GetCores() {
			threads += cpusOf(list).Count()
		}
		memory += c.GetMemoryMib()
	}
	return cores, threads, memory
}

// cpusOf parses a CPU list in the kernel's format. An invalid list yields the empty set.
func cpusOf(list string) topology.CPUSet {
	set, _ := topology.ParseCPUSet(list)
	return set
}

func healthyDrivers(n *berthv1.Node) []string {
	var names []string
	for _, d := range n.GetDrivers() {
		if d.GetHealthy() {
			names = append(names, d.GetName())
		}
	}
	return names
}

// Show prints the status of the node with the given name or ID prefix.
func Show(ctx context.Context, core *cli.App, c *client.Client, name string, long bool) error {
	a := &app{core}
	n, err := c.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: name})
	if err != nil {
		return err
	}
	if a.Structured() {
		return a.Show(n, nil)
	}
	allocs, err := client.All(ctx, c.Allocs.ListAllocs, &berthv1.ListAllocsRequest{Namespace: "*", NodeId: n.GetId()}, (*berthv1.ListAllocsResponse).GetAllocs)
	if err != nil {
		return err
	}
	a.printNode(n, parkedIncident(ctx, c.Incidents, n.GetHold()))
	a.printBestEffort(n, allocs)
	a.printOvercommit(ctx, c, n, allocs)
	a.printDrivers(n)
	if len(allocs) == 0 {
		a.Printf("\nNo allocations on this node are visible to you.\n")
		return nil
	}
	a.Printf("\n")
	a.PrintAllocs(allocs, long, true)
	return nil
}

// printNodeLine prints a node's name, status and hardware summary.
func (a *app) printNodeLine(n *berthv1.Node) {
	cores, threads, memory := hardwareSums(n.GetHardware())
	status := n.GetStatus().String()
	a.Printf("%s  %s", a.Paint(ui.Bold, cli.NodeLabel(n.GetName(), n.GetId())), a.Status(status))
	if r := n.GetStatusReason(); r != "" {
		a.Printf(" (%s)", ui.OneLine(r))
	}
	a.Printf("  %s  %s, %s, %s, %s, %s\n", n.GetArch(), ui.Count(max(n.GetHardware().GetSockets(), 1), "socket"),
		ui.Count(len(n.GetHardware().GetCells()), "cell"), ui.Count(cores, "core"), ui.Count(threads, "thread"), ui.MiB(memory))
	if swap := n.GetHardware().GetSwapMib(); swap > 0 {
		a.Printf("%s of swap for standby instances\n", ui.MiB(swap))
	}
	a.printHardwareNotes(n.GetHardware())
}

func (a *app) printNode(n *berthv1.Node, parked *berthv1.Incident) {
	a.printNodeLine(n)
	a.Printf("id %s  pool %s  address %s  status changed %s\n", n.GetId(), cmp.Or(n.GetPool(), "default"), cmp.Or(n.GetAddress(), "-"), ui.Ago(n.GetStatusTime()))
	if n.GetHold().GetPower() != nil {
		a.printPower(n)
	} else {
		a.printHold(n, parked)
		a.printDrain(n)
	}
	if n.GetEligibility() == berthv1.Node_ineligible && !n.GetHold().GetCordoned() {
		a.Printf("%s for new allocations. Enable with: berth node eligibility -enable %s\n", a.Paint(ui.Warn, "ineligible"), cli.NodeLabel(n.GetName(), n.GetId()))
	}
	a.printPlace(n)
	a.printTaints(n)
	a.printConditions(n)
	a.printUplinks(n)
	for _, c := range n.GetHardware().GetCells() {
		a.Printf("cell %d  cores %s  %s", c.GetId(), cmp.Or(coreList(c), "none"), ui.MiB(c.GetMemoryMib()))
		for _, h := range c.GetHugepages() {
			a.Printf("  %d pages of %s", h.GetCount(), bytesize.Format(h.GetSizeKib()<<10))
		}
		a.Printf("\n")
	}
	for _, d := range n.GetHardware().GetDevices() {
		a.Printf("device %s  %s %s  cell %d", d.GetId(), d.GetKind(), d.GetModel(), d.GetCell())
		if !d.GetHealthy() {
			a.Printf("  %s: %s", a.Paint(ui.Bad, "unhealthy"), ui.OneLine(d.GetHealthReason()))
		}
		a.Printf("\n")
	}
}

// coreList returns a cell's CPUs, truncated to fit on a line.
func coreList(c *berthv1.Cell) string {
	return ui.Truncate(strings.Join(c.GetCores(), ","), 40)
}

func (a *app) printDrivers(n *berthv1.Node) {
	cli.Table[*berthv1.DriverInfo]{
		Columns: []ui.Column{{Title: "DRIVER"}, {Title: "HEALTH"}, {Title: "VERSION", Drop: 2}, {Title: "CAPABILITIES", Drop: 1, Shrink: 6}, {Title: "MESSAGE", Shrink: 10}},
		Row: func(d *berthv1.DriverInfo) []any {
			health := ui.Status("healthy")
			if !d.GetHealthy() {
				health = ui.Status("unhealthy")
			}
			return []any{d.GetName(), health, cmp.Or(d.GetVersion(), "-"), strings.Join(d.GetCapabilities(), " "), d.GetMessage()}
		},
	}.Section(a.App, n.GetDrivers())
}

func (a *app) nodeEligibility() *cobra.Command {
	var enable, disable bool
	var cmd *cobra.Command
	cmd = a.Remote("eligibility NODE", "Enable or disable new placements on a node",
		"Pass -enable or -disable. Running allocations are not affected.", func(ctx context.Context, c *client.Client, args []string) error {
			if enable == disable {
				return cli.UsageError(cmd, "specify either -enable or -disable")
			}
			to := berthv1.Node_eligible
			if disable {
				to = berthv1.Node_ineligible
			}
			if _, err := c.Nodes.SetNodeEligibility(ctx, &berthv1.SetNodeEligibilityRequest{NodeId: args[0], Eligibility: to}); err != nil {
				return err
			}
			if enable {
				a.Printf("Node %s is eligible for new allocations.\n", args[0])
				return nil
			}
			a.Printf("Node %s is ineligible for new allocations. Running allocations are not affected.\n", args[0])
			return nil
		})
	cmd.Flags().BoolVar(&enable, "enable", false, "allow new placements")
	cmd.Flags().BoolVar(&disable, "disable", false, "prevent new placements")
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}

// nodeToRemove resolves a name or an ID. If a replacement has the name of a node that is down, it returns
// the node that is down.
func nodeToRemove(ctx context.Context, c *client.Client, ref string) (*berthv1.Node, error) {
	n, err := c.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: ref})
	if err != nil || n.GetStatus() == berthv1.Node_down || n.GetName() != ref {
		return n, err
	}
	// After an error, the caller reports that the node is not down.
	list, _ := c.Nodes.ListNodes(ctx, &berthv1.ListNodesRequest{Filter: fmt.Sprintf(`name == %q and status == "down"`, ref)})
	var down []string
	for _, other := range list.GetNodes() {
		if other.GetName() == ref && other.GetStatus() == berthv1.Node_down && !other.IsMachine() {
			down = append(down, other.GetId())
		}
	}
	switch {
	case len(down) == 0:
		return n, nil
	case len(down) > 1:
		return nil, problem.New(problem.Invalid, ref, "several nodes of this name are down: %s", strings.Join(down, ", ")).WithRemedy("use the node's ID")
	}
	return c.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: down[0]})
}

func (a *app) nodeRemove() *cobra.Command {
	cmd := a.Remote("remove NODE", "Remove a node that is permanently down",
		"In a secured cluster, this revokes the node's certificate. If its agent returns, it stops the node's workloads, keeps their data, and needs a new join token. "+
			"In other clusters, a node that returns registers again.",
		func(ctx context.Context, c *client.Client, args []string) error {
			n, err := nodeToRemove(ctx, c, args[0])
			if err != nil {
				return err
			}
			if n.GetStatus() != berthv1.Node_down && n.GetStatus() != berthv1.Node_asleep && !n.IsMachine() { // for a machine, the servers' error explains how to delete it
				return problem.New(problem.Conflict, args[0], "the node is %s, and only nodes that are down can be removed", n.GetStatus()).
					WithRemedy("stop its agent first")
			}
			a.warnNodeVolumes(ctx, c, n)
			a.warnNodeDisks(ctx, c, n)
			if err := a.Confirm("Remove node %s (%s)?", cli.NodeLabel(n.GetName(), n.GetId()), ui.ShortID(n.GetId())); err != nil {
				return err
			}
			if _, err := c.Nodes.RemoveNode(ctx, &berthv1.RemoveNodeRequest{NodeId: n.GetId()}); err != nil {
				return err
			}
			a.Printf("Removed node %s.\n", cli.NodeLabel(n.GetName(), n.GetId()))
			return nil
		})
	a.WithYes(cmd)
	cmd.ValidArgsFunction = a.CompleteNodes
	return cmd
}
