package access

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// WithDrains lets the server withdraw instances from the node's load balancers, and returns it.
func (s *Server) WithDrains(withdraw func(context.Context, *berthv1.DrainAllocRequest) error) *Server {
	s.withdraw = withdraw
	return s
}

func (s *Server) drain(ctx context.Context, q *berthv1.DrainAllocRequest) error {
	if s.withdraw == nil {
		return nil
	}
	return s.withdraw(ctx, q)
}
