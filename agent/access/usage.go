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
