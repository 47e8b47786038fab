package api

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/fleet/margin"
	"github.com/berthd/berth/server/internal/security/acl"
)

// DrainNode starts, updates or cancels a drain. The plan loop moves the allocations.
func (s nodeService) DrainNode(ctx context.Context, q *berthv1.DrainNodeRequest) (*berthv1.Node, error) {
	node, err := rpc.FindNode(s.a.store.View(), q.GetNodeId())
	if err != nil {
		return nil, err
	}
	change, err := drainOf(node, q, time.Now())
	if err != nil {
		return nil, err
	}
	if change == nil {
		return node, nil
	}
	change.NodeIds = []string{node.GetId()}
	if _, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: change}
	}); err != nil {
		return nil, err
	}
	return rpc.Nodes.Find(s.a.store.View(), node.GetId())
}

// PlanDrain predicts the harm of a drain.
func (s nodeService) PlanDrain(ctx context.Context, q *berthv1.PlanDrainRequest) (*berthv1.PlanDrainResponse, error) {
	view := s.a.store.View()
	node, err := rpc.FindNode(view, q.GetNodeId())
	if err != nil {
		return nil, err
	}
	mayRead := func(namespace string) bool { return rpc.PermissionsOf(ctx).Allows(acl.Read, namespace) }
	return margin.PlanDrain(ctx, s.a.features.Fleet.Capacity.Simulate(ctx, view), view, node, mayRead)
}

// drainOf returns the node change for a request, or nil. An updated drain keeps its start time,
// and its reason unless a new one is given.
func drainOf(node *berthv1.Node, q *berthv1.DrainNodeRequest, now time.Time) (*berthv1.NodesChanged, error) {
	if q.GetDisable() {
		change := &berthv1.NodesChanged{EndDrain: true}
		if !q.GetKeepIneligible() {
			change.Eligibility = berthv1.Node_eligible.Enum()
		}
		if node.GetDrain() == nil && (q.GetKeepIneligible() || node.GetEligibility() == berthv1.Node_eligible) {
			return nil, nil
		}
		return change, nil
	}
	if q.GetKeepIneligible() {
		return nil, problem.New(problem.Invalid, "keep_ineligible", "keep_ineligible requires disable: a draining node is always ineligible")
	}
	drain := &berthv1.Drain{StartTime: timestamppb.New(now), IgnoreSystem: q.GetIgnoreSystem(), Reason: q.GetReason()}
	if before := node.GetDrain(); before != nil && before.GetDoneTime() == nil {
		drain.StartTime = before.GetStartTime()
		if drain.Reason == "" {
			drain.Reason = before.GetReason()
		}
	}
	if q.GetDeadline() != nil {
		drain.Deadline = timestamppb.New(now.Add(q.GetDeadline().AsDuration()))
	}
	return &berthv1.NodesChanged{Drain: drain}, nil
}
