package api

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// MigrateAlloc starts a live migration, or moves a stopped VM. The plan loop places the successor.
func (s allocService) MigrateAlloc(ctx context.Context, q *berthv1.MigrateAllocRequest) (*berthv1.MigrateAllocResponse, error) {
	view := s.a.store.View()
	a, err := rpc.Allocs.Find(view, q.GetAllocId())
	if err != nil {
		return nil, err
	}
	node := ""
	if q.GetNodeId() != "" {
		n, err := rpc.FindNode(view, q.GetNodeId())
		if err != nil {
			return nil, err
		}
		node = n.GetId()
	}
	p, err := s.a.planner.Migrate(ctx, a, node, q.GetAnew())
	if err != nil {
		return nil, err
	}
	if p.GetAllocId() == "" {
		return s.awaitSuccessor(ctx, a)
	}
	return &berthv1.MigrateAllocResponse{AllocId: p.GetAllocId(), NodeId: p.GetNodeId(), NodeName: p.GetNodeName()}, nil
}
