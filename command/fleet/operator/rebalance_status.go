package operator

import (
	"context"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (a *app) rebalanceStatus(ctx context.Context, c *client.Client) error {
	policies, err := cli.Resources(ctx, c, fleetkind.RebalancePolicy.Name)
	if err != nil {
		return err
	}
	return cli.ShowList(a.App, policies, func() {
		if len(policies) == 0 {
			a.Printf("No rebalancing policies. Create a rebalance_policy with berth apply.\n")
		}
		for i, r := range policies {
			if i > 0 {
				a.Printf("\n")
			}
			a.printPolicy(r)
		}
	})
}

// printPolicy prints lines instead of a table, which would truncate the reasons.
func (a *app) printPolicy(r *berthv1.Resource) {
	spec, status := fleetkind.RebalancePolicy.Spec(r), fleetkind.RebalanceStatus(r)
	message := status.GetMessage()
	if !r.Ready() {
		message = strings.TrimSuffix("not ready: "+r.GetStatus().GetReason(), ": ")
	}
	a.Printf("%s  %s\n", a.Paint(ui.Bold, r.GetName()), ui.OneLine(message))
	a.Printf("goals: %s; budget: %d of %d moves used\n", strings.Join(spec.GetGoals(), ", "), status.GetBudgetUsed(), spec.GetMaxMoves())
	a.printKept(status.GetKept())
	for _, m := range status.GetMoves() {
		move, how := m.GetMove(), "restart"
		if move.GetLive() {
			how = "live"
		}
		a.Printf("\n%s  %-9s  %s/%s.%s[%d]  %s -> %s (%s)\n  %s\n", m.GetTime().AsTime().Local().Format("2006-01-02 15:04:05"), m.GetState(),
			move.GetNamespace(), move.GetJob(), move.GetGroup(), move.GetIndex(), move.GetFromNode(), move.GetToNode(), how, move.GetReason())
		if m.GetError() != "" {
			a.Printf("  %s: %s\n", m.GetState(), ui.OneLine(m.GetError()))
		}
	}
}
