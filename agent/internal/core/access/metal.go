package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Conductor executes commands for bare-metal machines.
type Conductor interface {
	Serve(ctx context.Context, command *berthv1.MachineCommand, send func(*berthv1.StreamFrame) error, in <-chan *berthv1.StreamFrame) error
}

// WithConductor makes s serve machine commands, and returns s.
func (s *Server) WithConductor(c Conductor) *Server {
	s.conductor = c
	return s
}

func (s *Server) serveMetal(ctx context.Context, command *berthv1.MachineCommand, out *sender, in <-chan *berthv1.StreamFrame) error {
	if s.conductor == nil {
		return problem.New(problem.Unsupported, "", "the agent is not a conductor").WithRemedy(`add "metal" to agent.drivers`)
	}
	return s.conductor.Serve(ctx, command, out.send, in)
}
