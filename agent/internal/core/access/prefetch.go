package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Prefetcher downloads images ahead of their tasks.
type Prefetcher interface {
	Prefetch(ctx context.Context, order *berthv1.PrefetchOrder, progress func(string)) error
}

// WithPrefetcher enables prefetch orders.
func (s *Server) WithPrefetcher(p Prefetcher) *Server {
	s.prefetcher = p
	return s
}

// prefetch ends with the state done, which tells the server that the stream was not cut short.
func (s *Server) prefetch(ctx context.Context, order *berthv1.PrefetchOrder, out *sender) error {
	if s.prefetcher == nil {
		return problem.New(problem.Unsupported, "", "this agent cannot prefetch images")
	}
	send := func(state berthv1.PrefetchProgress_State, message string) error {
		return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Prefetch{Prefetch: &berthv1.PrefetchProgress{State: state, Message: message}}})
	}
	// A failed send means that the stream has closed, which cancels ctx.
	if err := s.prefetcher.Prefetch(ctx, order, func(message string) { _ = send(berthv1.PrefetchProgress_pulling, message) }); err != nil {
		return err
	}
	return send(berthv1.PrefetchProgress_done, "")
}
