package manager

import (
	"context"
	"io"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// overwrite replaces the content of a move's copy with a transfer, and takes a snapshot unless its name is empty.
// The transfer has the size of that snapshot. The copy then grows to the size in its spec, and by the end of the move
// to the size in its state.
func (m *Manager) overwrite(ctx context.Context, v *volume, snapshot string, stream Stream) (*berthv1.VolumeResult, error) {
	backend, err := capability[storage.Snapshotter](v, "snapshots")
	if err != nil {
		return nil, err
	}
	s, err := v.snapshot(snapshot)
	if err != nil {
		return nil, err
	}
	v.image.FinalBytes, v.image.Bytes = v.image.Bytes, v.bytesAt(s)+v.headerBytes()
	return locked(ctx, m, v.key, func() (*berthv1.VolumeResult, error) {
		result, err := m.build(ctx, v, recipe{})
		if err == nil {
			err = m.needDetached(ctx, v)
		}
		if err == nil {
			err = v.backend.Grow(ctx, v.image)
		}
		if err == nil {
			in := &receiver{stream: stream, size: v.image.Bytes, sum: newDigest(v.image.Bytes)}
			err = m.replaceContent(ctx, v, nil, in.next)
		}
		if err == nil && s.Name != "" {
			s.Handle, err = backend.Snapshot(ctx, v.image, s.Name)
			result.Snapshot = &berthv1.VolumeSnapshot{Name: s.Name, Handle: s.Handle}
		}
		if err == nil {
			err = v.setSize(v.spec.GetSizeMib())
		}
		if err != nil {
			return nil, err
		}
		return result, v.backend.Grow(ctx, v.image)
	})
}

// replaceContent makes the stored bytes of an unused volume equal to the chunks from next.
func (m *Manager) replaceContent(ctx context.Context, v *volume, held *attachment, next func() (int64, []byte, error)) error {
	return m.withDevice(ctx, v, held, func(a *attachment) error {
		return a.rawStack().Overwrite(ctx, func(path string) error { return extents.Replace(ctx, path, v.image.Bytes, v.image.Thick, next) })
	})
}

// withDevice calls f with held or, if that is nil, with a temporary attachment of a detached volume. The caller
// holds the volume's lock.
func (m *Manager) withDevice(ctx context.Context, v *volume, held *attachment, f func(*attachment) error) error {
	if held != nil {
		return f(held)
	}
	if err := m.needDetached(ctx, v); err != nil {
		return err
	}
	return m.withAttachment(ctx, v, v.key, storage.Use{Exclusive: true}, f)
}

// revert returns a detached volume to a snapshot. The caller holds the volume's lock.
func (m *Manager) revert(ctx context.Context, v *volume, backend storage.Snapshotter, s storage.Snapshot) error {
	if err := m.needDetached(ctx, v); err != nil {
		return err
	}
	return v.withLockedSnapshots(ctx, func() error { return backend.Revert(ctx, v.image, s) })
}

// revertByCopy is revert for a pool that can only read its snapshots. It is not atomic, so the caller must repeat
// it until it succeeds.
func (m *Manager) revertByCopy(ctx context.Context, v *volume, held *attachment, s storage.Snapshot) error {
	type chunk struct {
		offset int64
		data   []byte
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	chunks, done := make(chan chunk), make(chan error, 1)
	go func() {
		done <- m.read(ctx, v, s, func(a *attachment) error {
			_, err := a.scan(ctx, func(c *berthv1.FileChunk) error {
				select {
				case chunks <- chunk{c.GetOffset(), c.GetData()}:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
			return err
		})
	}()
	return m.replaceContent(ctx, v, held, func() (int64, []byte, error) {
		select {
		case c := <-chunks:
			return c.offset, c.data, nil
		case err := <-done:
			if err != nil {
				return 0, nil, problem.New(problem.Unavailable, "", "reading the snapshot: %s", err)
			}
			return 0, nil, io.EOF
		}
	})
}
