package dispatch

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// SignChassis implements berthv1.AgentServiceServer.
func (d *Dispatcher) SignChassis(ctx context.Context, req *berthv1.SignChassisRequest) (*berthv1.SignChassisResponse, error) {
	if err := checkNode(ctx, req.GetNodeId()); err != nil {
		return nil, problem.Wire(err)
	}
	if d.cfg.ChassisSigner == nil || d.session(req.GetNodeId()) == nil {
		return nil, problem.Wire(problem.New(problem.Unavailable, "node_id", "node %.40q has no session with this server", req.GetNodeId()))
	}
	resp, err := d.cfg.ChassisSigner.SignChassis(req)
	return resp, problem.Wire(err)
}
