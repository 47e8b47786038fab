package session

import (
	"context"

	"google.golang.org/grpc"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Talk is the control stream between the two agents of a migration, relayed by the servers.
type Talk struct {
	stream grpc.BidiStreamingClient[berthv1.StreamFrame, berthv1.StreamFrame]
	cancel context.CancelFunc
}

// TakeOver opens the control stream to the agent of a local allocation's predecessor.
func (c *Client) TakeOver(ctx context.Context, allocID string) (*Talk, error) {
	rpc, err := c.service()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	stream, err := rpc.TakeOver(ctx)
	if err != nil {
		cancel()
		return nil, problem.From(err)
	}
	request := &berthv1.TakeOverRequest{NodeId: c.cfg.Node().GetId(), AllocId: allocID}
	// If Send fails, Recv returns the server's error.
	_ = stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_TakeOver{TakeOver: request}})
	return &Talk{stream, cancel}, nil
}

// Send sends a message to the other agent.
func (t *Talk) Send(m *berthv1.MoveFrame) error {
	if err := t.stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Move{Move: m}}); err != nil {
		_, err = t.stream.Recv() // Recv returns the cause of a failed Send
		return problem.From(err)
	}
	return nil
}

// Recv returns the other agent's next message, or why the stream closed.
func (t *Talk) Recv() (*berthv1.MoveFrame, error) {
	f, err := t.stream.Recv()
	switch body := f.GetBody().(type) {
	case *berthv1.StreamFrame_Move:
		return body.Move, nil
	case *berthv1.StreamFrame_Problem:
		return nil, problem.FromProto(body.Problem)
	}
	if err == nil || problem.KindOf(err) == problem.Internal { // includes io.EOF
		return nil, problem.New(problem.Unavailable, "", "the migration stream to the other node closed unexpectedly")
	}
	return nil, problem.From(err)
}

// Close closes the stream.
func (t *Talk) Close() error {
	t.cancel()
	return nil
}
