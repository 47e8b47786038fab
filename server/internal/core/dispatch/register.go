package dispatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
)

// registerTimeout bounds how long a registration waits for the leader.
const registerTimeout = 10 * time.Second

// register commits an agent's node description if it has changed, and waits until this server has
// applied it.
func (d *Dispatcher) register(ctx context.Context, node *berthv1.Node) error {
	if sameNode(d.cfg.Store.NodesOf([]string{node.GetId()})[0], node) {
		return nil
	}
	select { // limit concurrency, so that thousands of simultaneous agents do not all time out
	case d.registering <- struct{}{}:
		defer func() { <-d.registering }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, registerTimeout)
	defer cancel()
	req := &berthv1.RegisterNodeRequest{Node: node, ServerId: d.cfg.ServerID}
	resp, err := onLeader(ctx, d, req, d.RegisterNode, berthv1.InternalServiceClient.RegisterNode)
	if err != nil {
		return fmt.Errorf("registering node %s: %w", node.GetName(), err)
	}
	select {
	case <-d.cfg.Store.Reached(resp.GetRevision()):
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for revision %d: %w", resp.GetRevision(), ctx.Err())
	}
}

// maxRegistrations limits a server's registrations in flight. It is large enough to fill each log sync, and
// small enough to finish well within registerTimeout.
const maxRegistrations = 256

// sameNode reports whether the stored node is ready and matches the agent's description.
func sameNode(stored, node *berthv1.Node) bool {
	if stored.GetStatus() != berthv1.Node_ready {
		return false
	}
	reported := proto.Clone(node).(*berthv1.Node)
	reported.Status, reported.StatusReason, reported.StatusTime = stored.GetStatus(), stored.GetStatusReason(), stored.GetStatusTime()
	reported.Eligibility, reported.OperatorTaints, reported.Drain = stored.GetEligibility(), stored.GetOperatorTaints(), stored.GetDrain()
	reported.Hold, reported.BestEffort = stored.GetHold(), stored.GetBestEffort()
	reported.VolumeMib, reported.OperatorPlace = stored.GetVolumeMib(), stored.GetOperatorPlace()
	reported.SetServerConditions(stored.ServerConditions())
	reported.CreateRevision, reported.ModifyRevision = stored.GetCreateRevision(), stored.GetModifyRevision()
	return proto.Equal(stored, reported)
}

// withLastPoolFaults returns node with the last known fault of each pool that it has not probed yet as the pool's
// warning, so that the history can tell whether the first probe is a recovery. stored may be nil.
func withLastPoolFaults(stored, node *berthv1.Node) *berthv1.Node {
	for _, was := range stored.GetStoragePools() {
		fault := was.GetProblem()
		if fault == "" || fault == berthv1.PoolNotProbed {
			fault = was.GetWarning()
		}
		at := slices.IndexFunc(node.GetStoragePools(), func(p *berthv1.NodePool) bool { return p.GetName() == was.GetName() })
		if fault != "" && at >= 0 && node.GetStoragePools()[at].GetProblem() == berthv1.PoolNotProbed {
			node = proto.CloneOf(node)
			node.StoragePools[at].Warning = fault
		}
	}
	return node
}

// RegisterNode implements berthv1.InternalServiceServer.
func (d *Dispatcher) RegisterNode(ctx context.Context, req *berthv1.RegisterNodeRequest) (*berthv1.RegisterNodeResponse, error) {
	stored := d.cfg.Store.NodesOf([]string{req.GetNode().GetId()})[0]
	node := withLastPoolFaults(stored, req.GetNode())
	if sameNode(stored, node) {
		// The calling server is behind, for example after a restart. It must catch up instead of
		// writing the node again.
		d.liveness.touch(req.GetServerId(), time.Now(), node.GetId())
		return &berthv1.RegisterNodeResponse{Revision: d.cfg.Store.Revision()}, nil
	}
	defer d.liveness.register(node.GetId())()
	result, err := controllers.Propose(ctx, d.cfg.Proposer.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: node}}
	})
	if err != nil {
		return nil, problem.Wire(err)
	}
	d.liveness.touch(req.GetServerId(), time.Now(), node.GetId())
	return &berthv1.RegisterNodeResponse{Revision: result.Revision}, nil
}
