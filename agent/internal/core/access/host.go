package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// HostActions restarts components and reboots the host.
type HostActions interface {
	Do(ctx context.Context, action *berthv1.HostAction, accepted func() error) error
}

// WithHostActions lets the server repair the host, and returns it.
func (s *Server) WithHostActions(h HostActions) *Server {
	s.host = h
	return s
}

// actOnHost acknowledges the order with an empty frame, because the command may stop the agent.
func (s *Server) actOnHost(ctx context.Context, action *berthv1.HostAction, out *sender) error {
	if s.host == nil {
		return problem.New(problem.Unsupported, "", "the agent has no repair commands")
	}
	return s.host.Do(ctx, action, func() error { return out.send(&berthv1.StreamFrame{}) })
}
