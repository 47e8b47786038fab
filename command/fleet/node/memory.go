package node

import (
	"context"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// printOvercommit prints the memory of a node that runs overcommitted VMs.
func (a *app) printOvercommit(ctx context.Context, c *client.Client, n *berthv1.Node, allocs []*berthv1.Alloc) {
	var overcommitted uint64
	for _, alloc := range allocs {
		if alloc.HoldsGrant() {
			overcommitted += alloc.GetAssignment().OvercommittedMiB()
		}
	}
	if overcommitted == 0 {
		return
	}
	a.Printf("memory: %s overcommitted", ui.MiB(overcommitted))
	usage, _ := c.Nodes.GetNodeUsage(ctx, &berthv1.GetNodeRequest{NodeId: n.GetId()}) // the measurements are optional
	m := usage.GetMemory()
	if m == nil {
		a.Printf("; its use is unknown\n")
		return
	}
	var ballooned uint64
	var paused int
	for _, vm := range m.GetVms() {
		if ballooned += vm.GetBalloonMib(); vm.GetPaused() {
			paused++
		}
	}
	a.Printf(", %s available, %s to spare", ui.MiB(m.GetAvailableMib()), ui.MiB(m.GetSpareMib()))
	if ballooned > 0 {
		a.Printf(", %s in balloons", ui.MiB(ballooned))
	}
	if m.GetMergedMib() > 0 {
		a.Printf(", %s saved by merging", ui.MiB(m.GetMergedMib()))
	}
	if m.GetShortageMib() > 0 {
		a.Printf("; %s by %s, stalled %d%%, %s paused", a.Paint(ui.Warn, "short"), ui.MiB(m.GetShortageMib()), m.GetStallPercent(), ui.Count(paused, "VM"))
	}
	a.Printf("\n")
	if why := m.GetMergeObstacle(); why != "" {
		a.Printf("memory is not merged: %s\n", ui.OneLine(why))
	}
}
