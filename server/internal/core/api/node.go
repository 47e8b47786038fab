package api

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/external"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/core/state"
)

// nodeService manages nodes.
type nodeService struct {
	berthv1.UnimplementedNodeServiceServer
	a *API
}

func (s nodeService) ListNodes(ctx context.Context, q *berthv1.ListNodesRequest) (*berthv1.ListNodesResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.Node{})
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableNodes}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.ListNodesResponse, error) {
		items := rpc.WithPrefix(view.Nodes(p.Start()), p.Prefix, (*berthv1.Node).GetId, true)
		page, next, err := p.Page(ctx, items, (*berthv1.Node).GetId)
		return &berthv1.ListNodesResponse{Nodes: page, NextPageToken: next}, err
	})
}

func (s nodeService) GetNode(ctx context.Context, q *berthv1.GetNodeRequest) (*berthv1.Node, error) {
	node, err := rpc.FindNode(s.a.store.View(), q.GetNodeId())
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableNodes, Key: node.GetId()}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.Node, error) {
		return rpc.Nodes.Find(view, node.GetId())
	})
}

func (s nodeService) GetNodeUsage(ctx context.Context, q *berthv1.GetNodeRequest) (*berthv1.NodeUsage, error) {
	node, err := rpc.FindNode(s.a.store.View(), q.GetNodeId())
	if err != nil {
		return nil, err
	}
	topics := []state.Topic{{Table: state.TableNodes, Key: node.GetId()}, {Table: state.TableAllocs, Key: state.NodeKey(node.GetId())}}
	return rpc.Read(ctx, s.a.backend, q, topics, func(view *state.View) (*berthv1.NodeUsage, error) {
		node, err := rpc.Nodes.Find(view, node.GetId())
		if err != nil {
			return nil, err
		}
		held := holders(view, node)
		usage := external.Usage(node, held)
		usage.Allocs, usage.Memory = held, s.a.telemetry.Memory(node.GetId(), time.Now())
		return usage, nil
	})
}

// holders returns the allocations that hold resources on a node.
func holders(view *state.View, node *berthv1.Node) (held []*berthv1.Alloc) {
	for a := range view.AllocsByNode(node.GetId()) {
		if a.HoldsGrant() {
			held = append(held, a)
		}
	}
	return held
}

func (s nodeService) SetNodeEligibility(ctx context.Context, q *berthv1.SetNodeEligibilityRequest) (*berthv1.SetNodeEligibilityResponse, error) {
	node, err := rpc.FindNode(s.a.store.View(), q.GetNodeId())
	if err != nil {
		return nil, err
	}
	// A sleeping host is ineligible only until its pool wakes it, so the operator's choice must be recorded.
	if node.GetEligibility() == q.GetEligibility() && node.GetHold().GetPower() == nil {
		return &berthv1.SetNodeEligibilityResponse{}, nil
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		eligibility := q.GetEligibility()
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
			NodeIds: []string{node.GetId()}, Eligibility: &eligibility,
		}}
	})
	return &berthv1.SetNodeEligibilityResponse{}, err
}

func (s nodeService) SetNodeTaints(ctx context.Context, q *berthv1.SetNodeTaintsRequest) (*berthv1.Node, error) {
	node, err := rpc.FindNode(s.a.store.View(), q.GetNodeId())
	if err != nil {
		return nil, err
	}
	for _, t := range q.GetAdd() {
		if t.GetKey() == "" || strings.ContainsAny(t.GetKey(), "=:") || strings.Contains(t.GetValue(), ":") {
			return nil, problem.New(problem.Invalid, "add", "invalid taint with key %q and value %q", t.GetKey(), t.GetValue()).
				WithRemedy("the key must not be empty or contain = or :, and the value must not contain :")
		}
	}
	for _, r := range q.GetRemove() {
		fromOperator := slices.ContainsFunc(node.GetOperatorTaints(), func(t *berthv1.Taint) bool { return r == t.GetKey() || r == t.GetKey()+"="+t.GetValue() })
		if name, ok := strings.CutPrefix(r, berthv1.TaintConditionPrefix); ok && !fromOperator && node.Condition(name) != nil {
			return nil, problem.New(problem.Conflict, "remove", "the taint %q of node %s comes from a condition", r, node.GetName()).
				WithRemedy("fix the cause that berth node status %s shows", node.GetName())
		}
		if fromAgent := slices.ContainsFunc(node.GetTaints(), func(t *berthv1.Taint) bool { return r == t.GetKey() || r == t.GetKey()+"="+t.GetValue() }); !fromOperator && fromAgent {
			return nil, problem.New(problem.Conflict, "remove", "the taint %q of node %s comes from its agent's configuration", r, node.GetName()).
				WithRemedy("remove it from taints in the agent's configuration, and reload the agent")
		}
	}
	if len(q.GetAdd())+len(q.GetRemove()) == 0 {
		return node, nil
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
			NodeIds: []string{node.GetId()}, AddTaints: q.GetAdd(), RemoveTaints: q.GetRemove(),
		}}
	})
	if err != nil {
		return nil, err
	}
	return rpc.Nodes.Find(s.a.store.View(), node.GetId())
}

func (s nodeService) RemoveNode(ctx context.Context, q *berthv1.RemoveNodeRequest) (*berthv1.RemoveNodeResponse, error) {
	node, err := rpc.FindDownNode(s.a.store.View(), q.GetNodeId())
	if err != nil {
		return nil, err
	}
	if node.IsMachine() && s.a.store.View().Machine(node.GetId()) != nil {
		return nil, problem.New(problem.Conflict, "node_id", "node %s is a bare-metal machine", node.GetName()).WithRemedy("run berth machine delete %s", node.GetName())
	}
	if node.GetStatus() != berthv1.Node_down && node.GetStatus() != berthv1.Node_asleep {
		return nil, problem.New(problem.Conflict, "node_id", "node %s is %s; only a node that is down can be removed", node.GetName(), node.GetStatus()).
			WithRemedy("stop its agent and wait until it is down")
	}
	if err := checkNoProtectedDisks(s.a.store.View(), node); err != nil {
		return nil, err
	}
	_, err = s.a.backend.Propose(ctx, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{NodeIds: []string{node.GetId()}, Remove: true}}
	})
	return &berthv1.RemoveNodeResponse{}, err
}
