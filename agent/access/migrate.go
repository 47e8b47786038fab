package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// talk is the migration control stream to the successor's agent.
type talk struct {
	ctx context.Context //nolint:containedctx // of the stream
	out *sender
	in  <-chan *berthv1.StreamFrame
}

func (t *talk) Send(m *berthv1.MoveFrame) error {
	return t.out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Move{Move: m}})
}

func (t *talk) Recv() (*berthv1.MoveFrame, error) {
	select {
	case f := <-t.in:
		return f.GetMove(), nil
	case <-t.ctx.Done():
		return nil, problem.New(problem.Unavailable, "", "the other node disconnected")
	}
}

func (t *talk) Close() error { return nil }
