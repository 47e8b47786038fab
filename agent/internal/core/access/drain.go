package access

import (
	"context"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Balancers are the node's load balancer replicas.
type Balancers interface {
	Withdraw(ctx context.Context, allocID string) error
}

// WithBalancers lets the server drain instances, and returns it.
func (s *Server) WithBalancers(b Balancers) *Server {
	if b == nil {
		return s
	}
	return s.WithDrains(func(ctx context.Context, q *berthv1.DrainAllocRequest) error { return b.Withdraw(ctx, q.GetAllocId()) })
}

// WithDrains is like WithBalancers, for a function that receives the whole order.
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
