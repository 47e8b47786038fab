package access

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// WithConditions makes s clear node conditions with the given function, and returns s.
func (s *Server) WithConditions(clearTypes func(types []string) (cleared []string, err error)) *Server {
	s.clearConditions = clearTypes
	return s
}

func (s *Server) serveConditions(q *berthv1.ClearNodeConditionsRequest, out *sender) error {
	if s.clearConditions == nil {
		return problem.New(problem.Unsupported, "", "the agent does not detect conditions")
	}
	cleared, err := s.clearConditions(q.GetTypes())
	if err != nil {
		return err
	}
	return out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_ClearedConditions{ClearedConditions: &berthv1.ClearNodeConditionsResponse{Cleared: cleared}}})
}
