package manager

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"slices"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/agent/internal/storage/tree"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The transfer of a directory has the chunks of a tar archive, whose size is not known in advance.
const archiveBytes = math.MaxInt64

func (m *Manager) sendDirectory(ctx context.Context, v *volume, stream Stream) error {
	if err := m.directories().CheckNotLent(v.image); err != nil {
		return err
	}
	return m.readDetached(ctx, v, func(a *attachment) error {
		if mounts, err := storage.Mounts(a.Device.Path); err != nil {
			return err
		} else if len(mounts) > 0 { // the archive would lack its files, and the end of the move would delete them
			return problem.New(problem.Conflict, "", "a filesystem is mounted inside volume %s on node %s", v.image.Label, m.cfg.NodeName).WithRemedy("unmount it")
		}
		out := &archiveWriter{stream: stream, sum: newDigest(archiveBytes)}
		err := a.pack(ctx, out)
		if err = cmp.Or(out.err, err); err != nil {
			return err
		}
		return stream.Send(&berthv1.FileChunk{Offset: trailerOffset, Data: out.sum.Sum(nil)})
	})
}

func (a *attachment) pack(ctx context.Context, w io.Writer) error {
	if err := a.stack().Mount(ctx); err != nil {
		return err
	}
	return tree.Pack(ctx, a.stack().Mountpoint(), w, a.volume.state.GetInstance() != nil)
}

// receiveDirectory creates a directory from a transfer. The caller holds the volume's lock.
func (m *Manager) receiveDirectory(ctx context.Context, v *volume, stream Stream) error {
	in := &archiveReader{receiver: receiver{stream: stream, size: archiveBytes, sum: newDigest(archiveBytes)}}
	_, err := m.build(ctx, v, recipe{
		fill: func(a *attachment) error {
			if err := m.directories().Reserve(ctx, int64(min(v.state.GetChargedMib(), maxSizeMiB))<<20); err != nil {
				return err
			}
			if err := a.stack().Mount(ctx); err != nil {
				return err
			}
			err := tree.Unpack(ctx, a.stack().Mountpoint(), in)
			if err != nil && in.err != nil && !errors.Is(in.err, io.EOF) {
				return in.err // tar reports only a truncated archive
			}
			return err
		},
		exists: func() error { return m.compareDirectory(ctx, v, in) },
	})
	return err
}

// compareDirectory accepts the result of an earlier attempt if it equals an archive. The source may have been used since.
func (m *Manager) compareDirectory(ctx context.Context, v *volume, archive io.Reader) error {
	want, err := tree.Digest(archive)
	if err != nil {
		return err
	}
	return m.withAttachment(ctx, v, v.key, storage.Use{ReadOnly: true}, func(a *attachment) error {
		r, w := io.Pipe()
		packed := make(chan struct{})
		go func() {
			defer close(packed)
			w.CloseWithError(a.pack(ctx, w))
		}()
		got, err := tree.Digest(r)
		r.Close()
		if <-packed; err == nil && !bytes.Equal(got, want) {
			return problem.New(problem.Conflict, "", "node %s already holds a different copy of volume %s", m.cfg.NodeName, v.image.Label)
		}
		return err
	})
}

// archiveWriter sends chunks.
type archiveWriter struct {
	stream Stream
	sum    digest
	offset int64
	err    error
}

func (w *archiveWriter) Write(p []byte) (int, error) {
	for data := range slices.Chunk(p, extents.MaxChunk) {
		w.sum.add(w.offset, data)
		if w.err = w.stream.Send(&berthv1.FileChunk{Offset: w.offset, Data: slices.Clone(data)}); w.err != nil {
			return 0, w.err
		}
		w.offset += int64(len(data))
	}
	return len(p), nil
}

// archiveReader returns io.EOF only after a complete and intact transfer.
type archiveReader struct {
	receiver receiver
	rest     []byte
	err      error
}

func (r *archiveReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 && r.err == nil {
		_, r.rest, r.err = r.receiver.next()
	}
	if len(r.rest) == 0 {
		return 0, r.err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
