package node

import (
	"context"
	"time"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// planTimeout limits how long a prediction may delay a drain.
const planTimeout = 10 * time.Second

// exitBlocked is the exit code of a dry run whose drain could not finish.
const exitBlocked = 2

// planDrain prints the prediction for a drain.
func (a *app) planDrain(ctx context.Context, c *client.Client, n *berthv1.Node) error {
	plan, err := c.Nodes.PlanDrain(ctx, &berthv1.PlanDrainRequest{NodeId: n.GetId()})
	if err != nil {
		return err
	}
	err = a.Show(plan, func() {
		switch name := cli.NodeLabel(n.GetName(), n.GetId()); {
		case plan.GetBlocked():
			a.Printf("Some work on %s cannot move, so the drain would last until its deadline:\n", name)
		case len(plan.GetWarnings()) > 0:
			a.Printf("The drain of %s can finish, with these effects:\n", name)
		default:
			a.Printf("All work on %s can move, and the drain does not reduce the cluster's ability to survive a failure.\n", name)
		}
		for _, warning := range plan.GetWarnings() {
			a.Printf("  %s\n", ui.OneLine(warning))
		}
	})
	if err == nil && plan.GetBlocked() {
		return &cli.ExitStatus{Code: exitBlocked}
	}
	return err
}

// warnOfDrain prints the prediction for a drain as warnings. A drain may be urgent, so it does not depend on one.
func (a *app) warnOfDrain(ctx context.Context, c *client.Client, n *berthv1.Node) {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	switch plan, err := c.Nodes.PlanDrain(ctx, &berthv1.PlanDrainRequest{NodeId: n.GetId()}); {
	case err == nil:
		a.Warn(plan.GetWarnings())
	case !problem.Is(err, problem.Denied) && !problem.Is(err, problem.Unsupported): // the drain reports a missing capability itself
		a.Warn([]string{"cannot predict the effects of the drain: " + err.Error()})
	}
}
