package streamio

import (
	"errors"
	"io"
)

const (
	// MaxChunk is the most data that one message of a stream carries.
	MaxChunk = 256 << 10
	// MaxPipe is the default of fs.pipe-max-size, up to which any user can grow a pipe.
	MaxPipe = 1 << 20
	// firstChunk is the size of a Buffer that no read has filled yet.
	firstChunk = 16 << 10
)

// Buffer is a read buffer that stays small for a quiet stream. Once a read has filled it, it grows to MaxChunk, as
// does the capacity of a pipe that it reads, because a stream's CPU time depends mostly on the number of its chunks.
// The zero value is ready for use.
type Buffer struct {
	data   []byte
	filled bool
}

// Read calls r.Read once. The result is valid until the next call.
func (b *Buffer) Read(r io.Reader) ([]byte, error) {
	switch {
	case b.data == nil:
		b.data = make([]byte, firstChunk)
	case b.filled && len(b.data) < MaxChunk:
		b.data = make([]byte, MaxChunk)
		GrowPipe(r, MaxChunk)
	}
	n, err := r.Read(b.data)
	b.filled = n == len(b.data)
	return b.data[:n], err
}

// Copy is like io.Copy with a Buffer. If the stream is busy, it also enlarges a pipe that it writes to.
func Copy(w io.Writer, r io.Reader) (written int64, err error) {
	var buf Buffer
	for enlarged := false; ; {
		data, readErr := buf.Read(r)
		if len(data) > firstChunk && !enlarged {
			enlarged = true
			GrowPipe(w, MaxChunk)
		}
		if len(data) > 0 {
			n, err := w.Write(data)
			if written += int64(n); err != nil {
				return written, err
			}
		}
		if errors.Is(readErr, io.EOF) {
			return written, nil
		} else if readErr != nil {
			return written, readErr
		}
	}
}
