package dispatch

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

// AnnounceRestart implements berthv1.AgentServiceServer.
func (d *Dispatcher) AnnounceRestart(ctx context.Context, req *berthv1.AnnounceRestartRequest) (*berthv1.AnnounceRestartResponse, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	resp, err := onLeader(ctx, d, req, d.MarkRestarting, berthv1.InternalServiceClient.MarkRestarting)
	return resp, problem.Wire(err)
}

// MarkRestarting implements berthv1.InternalServiceServer. The node becomes initializing: it keeps
// its allocations, receives no new ones, and has Timing.Restart to register again. The status is
// replicated, because an upgrade may restart the leader too.
func (d *Dispatcher) MarkRestarting(ctx context.Context, req *berthv1.AnnounceRestartRequest) (*berthv1.AnnounceRestartResponse, error) {
	if !d.cfg.Cluster.IsLeader() {
		return nil, problem.Wire(problem.New(problem.Unavailable, "", "this server is not the leader"))
	}
	ids := []string{req.GetNodeId()}
	if node := d.cfg.Store.NodesOf(ids)[0]; node.GetStatus() != berthv1.Node_ready || node.IsMachine() {
		return &berthv1.AnnounceRestartResponse{}, nil
	}
	err := controllers.Commit(ctx, d.cfg.Proposer.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
			NodeIds: ids, Status: berthv1.Node_initializing.Enum(), Reason: "the agent has stopped; waiting for it to restart",
		}}
	})
	if err != nil {
		return nil, problem.Wire(err)
	}
	return &berthv1.AnnounceRestartResponse{}, nil
}
