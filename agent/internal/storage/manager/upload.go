package manager

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/stack"
	"github.com/berthd/berth/internal/lib/flowcontrol"
	"github.com/berthd/berth/internal/vm/disksum"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// upload creates a disk from a client's chunks. The node stores the bytes and never interprets them.
func (m *Manager) upload(ctx context.Context, v *volume, stream Stream) (*berthv1.VolumeResult, error) {
	if err := v.needKey(); err != nil {
		return nil, err
	}
	if !v.isDisk() {
		return nil, problem.New(problem.Invalid, "", "volume %s is not a disk", v.image.Label)
	}
	in := &uploaded{stream: stream, size: v.bytes()}
	r := deviceRecipe(ctx, v, func(s *stack.Stack) error {
		path, err := s.OpenForExtents(ctx)
		if err != nil {
			return err
		}
		if err := extents.Write(ctx, path, in.size, false, in.next); problem.Is(err, problem.Exhausted) { // its text has the node's paths
			return storage.Full("no space is left for volume " + v.image.Label)
		} else if err != nil {
			return err
		}
		return in.verify(ctx, path)
	})
	// An earlier upload has succeeded, but the leader did not record it.
	r.exists = func() (err error) {
		for err == nil {
			_, _, err = in.next()
		}
		if !errors.Is(err, io.EOF) {
			return err
		}
		return m.withAttachment(ctx, v, v.key, storage.Use{ReadOnly: true}, func(a *attachment) error {
			path, err := a.stack().OpenForExtents(ctx)
			if err != nil {
				return err
			}
			return in.verify(ctx, path)
		})
	}
	return locked(ctx, m, v.key, func() (*berthv1.VolumeResult, error) { return m.build(ctx, v, r) })
}

// uploaded validates the chunks of an upload.
type uploaded struct {
	stream   Stream
	size     int64
	checksum []byte
	started  bool
	// last is the data that next has returned.
	last []byte
}

// next returns the next chunk, which is valid until the next call, or io.EOF after the checksum. The first call
// sends an empty chunk, which reports that the volume is ready for its content.
func (u *uploaded) next() (offset int64, data []byte, err error) {
	if !u.started {
		u.started = true
		if err := u.stream.Send(&berthv1.FileChunk{}); err != nil {
			return 0, nil, err
		}
	}
	flowcontrol.Recycle(u.last)
	chunk, err := u.stream.Recv()
	offset, data, u.last = chunk.GetOffset(), chunk.GetData(), chunk.GetData()
	switch {
	case errors.Is(err, io.EOF):
		return 0, nil, problem.New(problem.Unavailable, "", "the upload ended without a checksum")
	case err != nil:
		return 0, nil, err
	case offset == disksum.Offset:
		u.checksum = data
		return 0, nil, io.EOF
	case offset < 0 || offset%disksum.Block != 0 || len(data) > extents.MaxChunk || offset > u.size-int64(len(data)):
		return 0, nil, problem.New(problem.Invalid, "", "the upload has an invalid chunk of %d bytes at offset %d", len(data), offset)
	}
	return offset, data, nil
}

// verify reads the stored content back.
func (u *uploaded) verify(ctx context.Context, path string) error {
	sum, err := extents.Sum(ctx, path, u.size)
	if err == nil && !bytes.Equal(sum, u.checksum) {
		return problem.New(problem.Conflict, "", "the stored disk does not match the checksum of the upload").WithRemedy("import the VM again; if that fails too, check the pool's storage")
	}
	return err
}
