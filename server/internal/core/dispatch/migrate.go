package dispatch

import (
	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// TakeOver implements berthv1.AgentServiceServer. It relays the control stream of a live
// migration, unchanged, between the destination and source agents.
func (d *Dispatcher) TakeOver(from grpc.BidiStreamingServer[berthv1.StreamFrame, berthv1.StreamFrame]) error {
	first, err := from.Recv()
	if err != nil {
		return err
	}
	if err := checkNode(from.Context(), first.GetTakeOver().GetNodeId()); err != nil {
		return problem.Wire(err)
	}
	old, err := d.authorizeTakeOver(d.cfg.Store.View(), first.GetTakeOver())
	if err != nil {
		return problem.Wire(err)
	}
	successor := first.GetTakeOver().GetAllocId()
	if old.MovedTo() == successor { // answer even if the source node is unreachable
		return from.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Move{Move: &berthv1.MoveFrame{
			Body: &berthv1.MoveFrame_HandedOver{HandedOver: &berthv1.HandedOver{}},
		}}})
	}
	order := &berthv1.StreamOrder_HandOver{HandOver: &berthv1.HandOverOrder{AllocId: old.GetId(), SuccessorId: successor}}
	to, err := d.Open(from.Context(), old.GetNodeId(), &berthv1.StreamOrder{Order: order})
	if err != nil {
		return problem.Wire(problem.New(problem.KindOf(err), "", "source node %s: %w", old.GetNodeName(), err))
	}
	if err := relayFrames(from, to); err != nil {
		return problem.Wire(problem.New(problem.Unavailable, "", "the migration stream to node %s failed: %w", old.GetNodeName(), err))
	}
	return nil
}

// authorizeTakeOver authorizes a migration request and returns the source allocation.
func (d *Dispatcher) authorizeTakeOver(view *state.View, req *berthv1.TakeOverRequest) (*berthv1.Alloc, error) {
	a := view.Alloc(req.GetAllocId())
	switch {
	case d.session(req.GetNodeId()) == nil:
		return nil, problem.New(problem.Unavailable, "node_id", "the node has no session with this server")
	case a == nil:
		// The agent may have learned of it from a server that is further ahead.
		return nil, problem.New(problem.Unavailable, "alloc_id", "this server does not know the allocation")
	case a.GetNodeId() != req.GetNodeId() || !a.GetIncoming():
		return nil, problem.New(problem.Denied, "alloc_id", "the allocation is not a migration target on this node")
	case !a.Wanted() || a.Terminal():
		return nil, problem.New(problem.Denied, "alloc_id", "the allocation is stopped")
	}
	old := view.Alloc(a.GetPreviousAlloc())
	if old == nil {
		return nil, problem.New(problem.NotFound, "alloc_id", "the source allocation %s was deleted", a.GetPreviousAlloc())
	}
	return old, nil
}
