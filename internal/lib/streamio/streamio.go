// Package streamio adapts streams of messages to io.Reader and io.Writer, and has other small adapters that package io lacks.
package streamio

import (
	"context"
	"io"
	"slices"
)

// ReaderFunc is a function that implements io.Reader.
type ReaderFunc func([]byte) (int, error)

func (f ReaderFunc) Read(p []byte) (int, error) { return f(p) }

// WriterFunc is a function that implements io.Writer.
type WriterFunc func([]byte) (int, error)

func (f WriterFunc) Write(p []byte) (int, error) { return f(p) }

// Receiver returns a reader of the chunks that next returns. It skips empty chunks, and returns next's errors unchanged.
func Receiver(next func() ([]byte, error)) io.Reader {
	var rest []byte
	return ReaderFunc(func(p []byte) (int, error) {
		for len(rest) == 0 {
			chunk, err := next()
			if err != nil {
				return 0, err
			}
			rest = chunk
		}
		n := copy(p, rest)
		rest = rest[n:]
		return n, nil
	})
}

// FromStream returns a Receiver of the data in the messages that recv returns.
func FromStream[M interface{ GetData() []byte }](recv func() (M, error)) io.Reader {
	return Receiver(func() ([]byte, error) {
		m, err := recv()
		return m.GetData(), err
	})
}

// Sender returns a writer that calls send with chunks of at most size bytes. send must not retain a chunk.
func Sender(size int, send func([]byte) error) io.Writer {
	return WriterFunc(func(p []byte) (n int, err error) {
		for chunk := range slices.Chunk(p, size) {
			if err := send(chunk); err != nil {
				return n, err
			}
			n += len(chunk)
		}
		return n, nil
	})
}

// WithContext returns a reader that fails with the context's cause once the context is cancelled.
func WithContext(ctx context.Context, r io.Reader) io.Reader {
	return ReaderFunc(func(p []byte) (int, error) {
		if ctx.Err() != nil {
			return 0, context.Cause(ctx)
		}
		return r.Read(p)
	})
}

// Tail is a writer that keeps the last Max bytes.
type Tail struct {
	Max  int
	data []byte
}

func (t *Tail) Write(p []byte) (int, error) {
	t.data = append(t.data, p...)
	t.data = t.data[max(0, len(t.data)-t.Max):]
	return len(p), nil
}

func (t *Tail) String() string { return string(t.data) }
