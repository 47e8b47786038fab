package api

import (
	"context"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// deviceService relays device requests to a node's agent.
type deviceService struct {
	berthv1.UnimplementedDeviceServiceServer
	a *API
}

func (s deviceService) GetDeviceStats(ctx context.Context, q *berthv1.GetDeviceStatsRequest) (*berthv1.GetDeviceStatsResponse, error) {
	frame, err := s.call(ctx, q.GetNodeId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_DeviceStats{DeviceStats: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetDeviceStats())
}

func (s deviceService) PartitionDevice(ctx context.Context, q *berthv1.PartitionDeviceRequest) (*berthv1.PartitionDeviceResponse, error) {
	if q.GetDeviceId() == "" {
		return nil, problem.New(problem.Invalid, "device_id", "no GPU specified").WithRemedy("pass its UUID or PCI address")
	}
	if err := s.checkUngranted(q); err != nil {
		return nil, err
	}
	frame, err := s.call(ctx, q.GetNodeId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_PartitionDevice{PartitionDevice: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetPartitionDevice())
}

// checkUngranted refuses a GPU that is granted to an allocation. The server must check this,
// because the agent knows only the tasks that have started.
func (s deviceService) checkUngranted(q *berthv1.PartitionDeviceRequest) error {
	view := s.a.store.View()
	node, err := rpc.FindNode(view, q.GetNodeId())
	if err != nil {
		return err
	}
	affected := map[string]bool{}
	for _, d := range node.GetHardware().GetDevices() {
		a := d.GetAttributes()
		affected[d.GetId()] = slices.Contains([]string{d.GetId(), a["uuid"], a["parent"], a["parent.uuid"]}, q.GetDeviceId())
	}
	for _, alloc := range holders(view, node) {
		for _, task := range alloc.GetAssignment().GetTasks() {
			if slices.ContainsFunc(task.GetDevices(), func(g *berthv1.DeviceGrant) bool { return affected[g.GetId()] }) {
				return problem.New(problem.Conflict, "", "GPU %s is in use by allocation %s of job %s", q.GetDeviceId(), alloc.GetId(), alloc.GetJob()).
					WithRemedy("stop that allocation, or choose an idle GPU")
			}
		}
	}
	return nil
}

// call sends a request to a node's agent and returns the single response.
func (s deviceService) call(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (*berthv1.StreamFrame, error) {
	node, err := rpc.FindNode(s.a.store.View(), nodeID)
	if err != nil {
		return nil, err
	}
	if status := node.GetStatus(); status == berthv1.Node_down || status == berthv1.Node_disconnected || status == berthv1.Node_asleep {
		return nil, problem.New(problem.Unavailable, "node_id", "node %s is %s", node.GetName(), status).
			WithRemedy("run berth node status %s for details", node.GetName())
	}
	agent, err := s.a.streams.Open(ctx, node.GetId(), order)
	if err != nil {
		return nil, err
	}
	defer agent.Close()
	var response *berthv1.StreamFrame
	err = rpc.Drain(ctx, agent, func(f *berthv1.StreamFrame) error {
		response = f
		return nil
	})
	return response, err
}
