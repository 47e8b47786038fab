package access

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// migrationStream is the migration control stream to the successor's agent.
type migrationStream struct {
	ctx context.Context //nolint:containedctx // the stream's context
	out *sender
	in  <-chan *berthv1.StreamFrame
}

func (t *migrationStream) Send(m *berthv1.MoveFrame) error {
	return t.out.send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Move{Move: m}})
}

func (t *migrationStream) Recv() (*berthv1.MoveFrame, error) {
	select {
	case f := <-t.in:
		return f.GetMove(), nil
	case <-t.ctx.Done():
		return nil, problem.New(problem.Unavailable, "", "the other node disconnected")
	}
}

func (t *migrationStream) Close() error { return nil }
