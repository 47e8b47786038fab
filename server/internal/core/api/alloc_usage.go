package api

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
)

func (s allocService) GetDiskUsage(ctx context.Context, q *berthv1.GetDiskUsageRequest) (*berthv1.DiskUsage, error) {
	q = proto.CloneOf(q)
	frame, err := s.a.backend.RequestAlloc(ctx, &q.AllocId, nil, rpc.EveryTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_DiskUsage{DiskUsage: q}})
	if err != nil {
		return nil, err
	}
	if frame.GetDiskUsage() == nil {
		return nil, problem.New(problem.Internal, "", "the agent's reply contains no disk usage")
	}
	return frame.GetDiskUsage(), nil
}
