package volumes

import (
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/internal/lib/flowcontrol"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Upload relays the content of a volume that awaits it to a node, and marks the volume ready. next returns the
// chunks of the order upload, and then io.EOF. It gives up their data, which is reused, and it may still be running
// when Upload returns. onReady is called once the node has created the volume.
func (m *Manager) Upload(ctx context.Context, v *berthv1.Volume, next func() (*berthv1.FileChunk, error), onReady func() error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	gone := problem.New(problem.Conflict, "", "volume %s was deleted during its upload", v.GetName())
	done := func(v *berthv1.Volume) bool { return v.GetStatus() != berthv1.Volume_creating }
	v, err := m.await(ctx, v, stepCreate, func(v *berthv1.Volume) bool {
		return done(v) || !v.GetSpec().GetEncrypted() || v.GetState().GetSealedKey() != nil
	})
	if err != nil {
		return err
	} else if done(v) {
		return gone
	}
	go func() { // the node holds the volume's lock, which a deletion needs
		if current, err := m.await(ctx, v, stepCreate, done); err == nil && (current == nil || volumerules.Deleted(current)) {
			cancel(gone)
		}
	}()
	wanted := copyOf(v, nil)
	wanted.State.SizeMib = v.GetSpec().GetSizeMib()
	stream, err := m.openUpload(ctx, wanted)
	if err != nil { // the upload can continue when the node is back
		return problem.New(problem.Unavailable, "", "%s", reasonOf(err))
	}
	go feed(stream, next, cancel)
	result, err := receive(ctx, stream, func(*berthv1.StreamFrame) error { return onReady() })
	if err != nil && !hadNoEffect(err) && ctx.Err() == nil {
		return problem.New(problem.Unavailable, "", "the connection to the pool's node was lost: %s", reasonOf(err))
	} else if err != nil {
		return problem.From(err)
	}
	_, err = m.update(ctx, v, func(_ *state.View, next *berthv1.Volume) error {
		if done(next) {
			return gone
		}
		x := next.GetState()
		next.Status, next.StatusReason = berthv1.Volume_ready, ""
		x.Handle, x.SizeMib, x.Exact, x.AwaitsUpload = result.GetHandle(), wanted.GetState().GetSizeMib(), v.GetSpec().GetEncrypted(), false
		return nil
	})
	return err
}

// openUpload sends the order to a node of the volume's pool.
func (m *Manager) openUpload(ctx context.Context, v *berthv1.Volume) (Stream, error) {
	view := m.cfg.Store.View()
	node, err := nodeIn(view, volumerules.PlaceOf(v), v.GetState().GetId(), anyNode)
	if err != nil {
		return nil, err
	}
	access, err := m.access(view, v)
	if err != nil {
		return nil, err
	}
	return m.open(ctx, node, &berthv1.VolumeOrder{Action: berthv1.VolumeOrder_upload, Access: access})
}

// feed sends chunks to an agent, whose answer explains a failed send.
func feed(stream Stream, next func() (*berthv1.FileChunk, error), fail func(error)) {
	for {
		chunk, err := next()
		if err != nil {
			if !errors.Is(err, io.EOF) {
				fail(err)
			}
			return
		}
		if stream.Send(&berthv1.StreamFrame{Body: &berthv1.StreamFrame_Chunk{Chunk: chunk}}) != nil {
			return
		}
		flowcontrol.Recycle(chunk.GetData())
	}
}

func showAwaitedUpload(v *berthv1.Volume) {
	if v.GetStatus() == berthv1.Volume_creating {
		v.StatusReason = "waiting for its upload"
	}
}
