package rpc

import (
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Stream exchanges frames with an agent. Recv ends with a done or problem frame, or an error.
// Close may be called repeatedly at any time, and unblocks Send and Recv.
type Stream interface {
	Send(frame *berthv1.StreamFrame) error
	Recv() (*berthv1.StreamFrame, error)
	Close() error
}

// Order sends an order to a node's agent and calls onFrame for each response.
func (b *Backend) Order(ctx context.Context, nodeID string, order *berthv1.StreamOrder, onFrame func(*berthv1.StreamFrame) error) error {
	agent, err := b.Open(ctx, nodeID, order)
	if err != nil {
		return err
	}
	defer agent.Close()
	return Drain(ctx, agent, onFrame)
}

// ForwardToAgent forwards a client's frames to the agent until either side closes.
func ForwardToAgent[F any](b *Backend, recv func() (F, error), agent Stream, wrap func(F) *berthv1.StreamFrame) {
	forward := func() {
		for {
			frame, err := recv()
			if err != nil {
				if !errors.Is(err, io.EOF) { // the client disconnected, rather than closing its input
					_ = agent.Close()
				}
				return
			}
			if err := agent.Send(wrap(frame)); err != nil {
				return // the agent's side closed, and its Recv returns the error
			}
		}
	}
	b.Go(func() {
		if panics.Catch(b.Log, panics.API, forward) != nil {
			_ = agent.Close()
		}
	})
}

// Drain calls onFrame for each frame from the agent, until the agent reports completion or an
// error.
func Drain(ctx context.Context, agent Stream, onFrame func(*berthv1.StreamFrame) error) error {
	stop := context.AfterFunc(ctx, func() { _ = agent.Close() })
	defer stop()
	for {
		frame, err := agent.Recv()
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case frame.GetProblem() != nil:
			return problem.FromProto(frame.GetProblem())
		case frame.GetDone():
			return nil
		}
		if err := onFrame(frame); err != nil {
			return err
		}
	}
}

// CheckResponse returns a response, or an error if the agent sent another type.
func CheckResponse[M comparable](response M) (M, error) {
	var none M
	if response == none {
		return none, problem.New(problem.Internal, "", "unexpected response from the agent")
	}
	return response, nil
}
