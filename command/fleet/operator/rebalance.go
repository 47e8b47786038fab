package operator

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const rebalanceHelp = "Finds moves of service allocations that would free whole nodes. The plan first frees all GPUs of lightly used GPU nodes, and then empties entire nodes. " +
	"Each move depends on the ones before it. System and batch jobs, gangs, whole-node allocations and allocations protected by a disruption budget are not moved.\n" +
	"-plan only prints the moves. -apply performs them in order: VMs are live-migrated where possible, " +
	"and other allocations are stopped once their replacement is placed. The command stops at the first failure and does not undo completed moves.\n" +
	"-status shows the rebalance_policy resources, which rebalance continuously, with their moves and the reason for each."

func (a *app) operatorRebalance() *cobra.Command {
	var plan, apply, status bool
	var pool string
	var maxMoves uint32
	var cmd *cobra.Command
	cmd = a.Remote("rebalance", "Plan or apply moves that free whole nodes", rebalanceHelp, func(ctx context.Context, c *client.Client, _ []string) error {
		switch {
		case status && (plan || apply || pool != "" || maxMoves > 0):
			return cli.UsageError(cmd, "-status cannot be combined with -plan, -apply, -pool or -max-moves")
		case status:
			return a.rebalanceStatus(ctx, c)
		case plan == apply:
			return cli.UsageError(cmd, "specify either -plan or -apply, or -status")
		}
		p, err := c.Operator.PlanRebalance(ctx, &berthv1.PlanRebalanceRequest{NodePool: pool, MaxMoves: maxMoves})
		if err != nil {
			return err
		}
		if err := a.Show(p, func() { a.printRebalance(p) }); err != nil || plan {
			return err
		}
		return a.applyRebalance(ctx, c, p.GetMoves())
	})
	cmd.Flags().BoolVar(&plan, "plan", false, "print the moves")
	cmd.Flags().BoolVar(&apply, "apply", false, "perform the moves")
	cmd.Flags().BoolVar(&status, "status", false, "show the rebalancing policies and their moves")
	cmd.Flags().StringVar(&pool, "pool", "", "consider only the nodes in this `pool` (default: all pools)")
	cmd.Flags().Uint32Var(&maxMoves, "max-moves", 0, "maximum `number` of moves (default 1000)")
	return a.WithOutput(cmd)
}

// applyRebalance performs the moves sequentially. Each needs the capacity that earlier ones freed,
// and disruption budgets count replacements that are not yet running.
func (a *app) applyRebalance(ctx context.Context, c *client.Client, moves []*berthv1.Move) error {
	for i, m := range moves {
		err := a.applyMove(ctx, c, m)
		if err != nil {
			return fmt.Errorf("move %d of %d, %s.%s[%d] to %s: %w", i+1, len(moves), m.GetJob(), m.GetGroup(), m.GetIndex(), m.GetToNode(), err)
		}
		a.Note("%d of %d: %s.%s[%d] runs on %s", i+1, len(moves), m.GetJob(), m.GetGroup(), m.GetIndex(), m.GetToNode())
	}
	return nil
}

// applyMove returns when the replacement is running and the original has stopped.
func (a *app) applyMove(ctx context.Context, c *client.Client, m *berthv1.Move) error {
	r, err := c.Allocs.MigrateAlloc(ctx, &berthv1.MigrateAllocRequest{AllocId: m.GetAllocId(), NodeId: m.GetToNodeId(), Anew: true})
	if err != nil {
		return err
	}
	next, err := awaitAlloc(ctx, c, r.GetAllocId(), func(next *berthv1.Alloc) bool {
		return next.GetStatus() == berthv1.Alloc_running || next.Terminal() || !next.Wanted()
	})
	if err != nil {
		return err
	}
	if next.GetStatus() != berthv1.Alloc_running {
		return problem.New(problem.Conflict, "", "the replacement did not start: %s", cmp.Or(ui.OneLine(cli.AllocReason(next)), "no reason given")).
			WithRemedy("no further moves were made; for details, run: berth alloc status %s", ui.ShortID(next.GetId()))
	}
	_, err = awaitAlloc(ctx, c, m.GetAllocId(), (*berthv1.Alloc).Terminal)
	return err
}

// awaitAlloc waits until cond returns true for the allocation, and returns it.
func awaitAlloc(ctx context.Context, c *client.Client, id string, cond func(*berthv1.Alloc) bool) (*berthv1.Alloc, error) {
	var current *berthv1.Alloc
	for current == nil || !cond(current) {
		next, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id, Index: current.GetModifyRevision(), Wait: durationpb.New(10 * time.Second)})
		if err != nil {
			return nil, err
		}
		current = next
	}
	return current, nil
}

func (a *app) printRebalance(p *berthv1.RebalancePlan) {
	if len(p.GetMoves()) == 0 {
		a.Printf("No move would free a node: %s empty", nodesAre(p.GetEmptyBefore()))
		if p.GetFreeGpuNodesBefore() > 0 {
			a.Printf(", %s all GPUs free", nodesHave(p.GetFreeGpuNodesBefore()))
		}
		a.Printf(".\n")
		a.printKept(p.GetKept())
		return
	}
	cli.Table[*berthv1.Move]{
		Columns: []ui.Column{{Title: "ALLOC"}, {Title: "JOB", Shrink: 8}, {Title: "GROUP", Shrink: 8}, {Title: "FROM"}, {Title: "TO"}},
		Row: func(m *berthv1.Move) []any {
			return []any{ui.ShortID(m.GetAllocId()), m.GetJob(), m.GetGroup() + "[" + itoa(m.GetIndex()) + "]", m.GetFromNode(), m.GetToNode()}
		},
	}.Print(a.App, p.GetMoves())
	a.Printf("\n%s: %s emptied (empty nodes: %d after, %d before)", ui.Count(len(p.GetMoves()), "move"), ui.Count(len(p.GetEmptied()), "node"), p.GetEmptyAfter(), p.GetEmptyBefore())
	if n := len(p.GetGpuNodesFreed()); n > 0 {
		a.Printf(", %s (%d after, %d before)", ui.Count(n, "whole GPU set"), p.GetFreeGpuNodesAfter(), p.GetFreeGpuNodesBefore())
	}
	a.Printf("\n")
	if len(p.GetEmptied()) > 0 {
		a.Printf("emptied: %s\n", strings.Join(p.GetEmptied(), " "))
	}
	if len(p.GetGpuNodesFreed()) > 0 {
		a.Printf("GPUs freed: %s\n", strings.Join(p.GetGpuNodesFreed(), " "))
	}
	a.printKept(p.GetKept())
}

func (a *app) printKept(kept map[string]uint32) {
	for _, reason := range cli.SortedKeys(kept) {
		a.Printf("kept %s: %s\n", ui.Count(kept[reason], "node"), reason)
	}
}

func nodesAre(n uint32) string {
	if n == 1 {
		return "1 node is"
	}
	return itoa(n) + " nodes are"
}

func nodesHave(n uint32) string {
	if n == 1 {
		return "1 node has"
	}
	return itoa(n) + " nodes have"
}

func itoa(n uint32) string { return strconv.FormatUint(uint64(n), 10) }
