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
	s.balancers = b
	return s
}

func (s *Server) drain(ctx context.Context, q *berthv1.DrainAllocRequest) error {
	if s.balancers == nil {
		return nil
	}
	return s.balancers.Withdraw(ctx, q.GetAllocId())
}
