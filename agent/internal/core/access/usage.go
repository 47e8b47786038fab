package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// diskMeter is an optional extension of Allocs.
type diskMeter interface {
	DiskUsage(ctx context.Context, prefix string) (*berthv1.DiskUsage, error)
}

func (s *Server) diskUsage(ctx context.Context, req *berthv1.GetDiskUsageRequest, out *sender) error {
	meter, ok := s.allocs.(diskMeter)
	if !ok {
		return problem.New(problem.Unsupported, "", "this agent does not measure disk usage")
	}
	usage, err := meter.DiskUsage(ctx, req.GetAllocId())
	if err != nil {
		return err
	}
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_DiskUsage{DiskUsage: usage}})
}

// taskMeter is an optional extension of Allocs.
type taskMeter interface {
	Stats(ctx context.Context, prefix string) (*berthv1.AllocStats, error)
}

func (s *Server) stats(ctx context.Context, req *berthv1.GetAllocStatsRequest, out *sender) error {
	meter, ok := s.allocs.(taskMeter)
	if !ok {
		return problem.New(problem.Unsupported, "", "this agent does not report task resource usage")
	}
	stats, err := meter.Stats(ctx, req.GetAllocId())
	if err != nil {
		return err
	}
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_AllocStats{AllocStats: stats}})
}
