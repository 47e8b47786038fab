package node

import (
	"context"
	"time"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// cephPollInterval is long, because each poll runs several of Ceph's commands.
const cephPollInterval = 10 * time.Second

// awaitCeph waits until Ceph can spare the host of a drained node, or until the drain's deadline.
func (w *drainWatch) awaitCeph(ctx context.Context, n *berthv1.Node) error {
	name := cli.NodeLabel(n.GetName(), n.GetId())
	for last := ""; ; {
		status, err := w.client.Ceph.GetCephStatus(ctx, &berthv1.GetCephStatusRequest{StopNodeId: n.GetId()})
		risk, deadline := ui.OneLine(status.GetStopRisk()), n.GetDrain().GetDeadline()
		switch {
		case ctx.Err() != nil:
			return &cli.ExitStatus{Code: cli.ExitInterrupted}
		case problem.Is(err, problem.NotFound) || problem.Is(err, problem.Unsupported) || problem.Is(err, problem.Denied): // no Ceph, or none that the caller may see
			return nil
		case err != nil:
			return err
		case risk == "":
			if last != "" {
				w.progressf("Ceph can spare %s now.\n", name)
			}
			return nil
		case deadline != nil && time.Now().After(deadline.AsTime()):
			return problem.New(problem.Conflict, name, "the node is drained, but its host must not stop yet: %s", risk).
				WithRemedy("ask again with: berth node drain -monitor %s", name)
		case risk != last:
			w.progressf("Do not stop the host of %s yet: %s\n", name, risk)
		}
		last = risk
		delay.Sleep(ctx, cephPollInterval)
		if current, err := w.client.Nodes.GetNode(ctx, &berthv1.GetNodeRequest{NodeId: n.GetId()}); err == nil { // the next call reports an error
			if n = current; n.GetDrain() == nil {
				return problem.New(problem.Conflict, name, "the drain was cancelled before Ceph could spare the host")
			}
		}
	}
}
