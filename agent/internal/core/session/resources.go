package session

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Resources receives the resources that the node needs. An error closes the session.
type Resources interface {
	Apply(*berthv1.ResourceUpdate) error
}

// handleResources collects the parts of an update, and applies them together.
func (s *session) handleResources(u *berthv1.ResourceUpdate) error {
	if s.c.cfg.Resources == nil {
		return nil
	}
	if first := s.partial; first != nil {
		first.Resources, first.Removed = append(first.Resources, u.GetResources()...), append(first.Removed, u.GetRemoved()...)
		first.More, u = u.GetMore(), first
	}
	if s.partial = nil; u.GetMore() {
		s.partial = u
		return nil
	}
	// The complete assignments prove that the server is not behind the agent.
	if !s.chained || !u.GetComplete() && !s.hasResources {
		return problem.New(problem.Conflict, "resources", "the server sent resources out of order")
	}
	s.hasResources = true
	s.silenceTimer.Stop() // a slow local disk must not count as server silence
	return s.c.cfg.Resources.Apply(u)
}
