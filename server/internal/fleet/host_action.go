package fleet

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

func (a *Service) sendHostAction(ctx context.Context, nodeID string, order *berthv1.StreamOrder) error {
	if err := a.Leadership.VerifyLeader(ctx); err != nil { // a deposed leader may act on outdated state
		return err
	}
	agent, err := a.Open(ctx, nodeID, order)
	if err != nil {
		return err
	}
	defer agent.Close()
	defer context.AfterFunc(ctx, func() { _ = agent.Close() })()
	// A relayed stream reports an unreachable agent only here, so the agent first acknowledges the order.
	for received := false; ; received = true {
		frame, err := agent.Recv()
		switch {
		case err != nil && received:
			return nodeops.ErrNoReply
		case err != nil:
			return problem.From(err)
		case frame.GetProblem() != nil:
			return problem.FromProto(frame.GetProblem())
		case frame.GetDone():
			return nil
		}
	}
}
