package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// WithCeph sets the handler of orders for the host's disks and Ceph daemons, and returns s.
func (s *Server) WithCeph(serve func(context.Context, *berthv1.CephOrder) (*berthv1.CephResult, error)) *Server {
	s.ceph = serve
	return s
}

func (s *Server) serveCeph(ctx context.Context, order *berthv1.CephOrder, out *sender) error {
	if s.ceph == nil {
		return problem.New(problem.Unsupported, "", "this agent cannot run Ceph")
	}
	result, err := s.ceph(ctx, order)
	if err != nil {
		return err
	}
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Ceph{Ceph: result}})
}
