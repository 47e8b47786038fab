// Package extents reads and writes the data of a sparse file, a block device or an NBD export.
//
// A child process does the I/O of files and devices. If the agent had a file open on hung storage, every process
// that it starts would hang while closing its inherited descriptor. The child is this binary, run as
// Helper. It exchanges frames with the agent: an offset, a length and the data.
package extents

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/streamio"
)

// MaxChunk is the size of the aligned chunks in which data is read.
const MaxChunk = 256 << 10

// Read calls emit, in order, with each chunk of the first size bytes that is not all zeros. Equal
// content yields equal chunks. emit must not keep data.
func Read(ctx context.Context, path string, size int64, emit func(offset int64, data []byte) error) error {
	return ReadRange(ctx, path, 0, size, emit)
}

// ReadRange is like Read, but starts at an offset that is a multiple of MaxChunk.
func ReadRange(ctx context.Context, path string, from, size int64, emit func(offset int64, data []byte) error) error {
	if socket, found := cutSocket(path); found {
		return withExport(ctx, socket, func(e *export) error { return read(e, make([]byte, readBytes), from, size, emit) })
	}
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close() // the child's next write fails
	streamio.GrowPipe(r, streamio.MaxPipe)
	cmd, done := child(ctx, "read", path, from, size), make(chan error, 1)
	cmd.Stdout = w
	go func() {
		done <- storage.Wait(ctx, cmd)
		_ = w.Close()
	}()
	for next := frames(r); ; {
		offset, data, err := next()
		if errors.Is(err, io.EOF) {
			return <-done
		} else if errors.Is(err, io.ErrUnexpectedEOF) {
			return cmp.Or(<-done, err)
		}
		if err == nil {
			err = emit(offset, data)
		}
		if err != nil {
			return err
		}
	}
}

// Sum returns the checksum of the first size bytes, as package disksum defines it.
func Sum(ctx context.Context, path string, size int64) ([]byte, error) {
	if socket, found := cutSocket(path); found {
		return sumExport(ctx, socket, size)
	}
	var sum bytes.Buffer
	cmd := child(ctx, "sum", path, 0, size)
	cmd.Stdout = &sum
	err := storage.Wait(ctx, cmd)
	return sum.Bytes(), err
}

// Write writes the chunks from next until it returns io.EOF. It then syncs. With overwrite, the offsets must
// ascend, and it also zeroes the rest of the first size bytes.
func Write(ctx context.Context, path string, size int64, overwrite bool, next func() (offset int64, data []byte, err error)) error {
	if socket, found := cutSocket(path); found {
		return withExport(ctx, socket, func(e *export) error { return write(e, size, overwrite, next) })
	}
	return feed(ctx, map[bool]string{false: "write", true: "overwrite"}[overwrite], path, size, next)
}

// feed passes the chunks from next to a child.
func feed(ctx context.Context, mode, path string, size int64, next source) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := child(ctx, mode, path, 0, size)
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	streamio.GrowPipe(r, streamio.MaxPipe)
	cmd.Stdin = r
	done := make(chan error, 1)
	go func() {
		done <- storage.Wait(ctx, cmd)
		_ = r.Close() // the next write fails
	}()
	for {
		offset, data, err := next()
		if err != nil && !errors.Is(err, io.EOF) {
			cancel()
			_ = w.Close()
			<-done //nolint:errcheck // caused by the cancellation
			return err
		}
		if err != nil || writeFrame(w, offset, data) != nil {
			_ = w.Close()
			return <-done
		}
	}
}
