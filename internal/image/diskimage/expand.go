package diskimage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zlib"
	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"
)

const (
	// windowBytes is the unit of parallel work. It holds the largest cluster or grain.
	windowBytes = 2 << 20
	maxWorkers  = 4
)

// window is a range of a disk. It is zero outside its pieces.
type window struct {
	off, n int64
	pieces []piece
}

// piece is a span at an offset in the disk.
type piece struct {
	off int64
	span
}

func (w *window) add(off int64, s span) {
	if len(w.pieces) > 0 {
		last := &w.pieces[len(w.pieces)-1]
		if s.kind == stored && last.kind == stored && last.f == s.f && last.off+last.n == off && last.at+last.n == s.at {
			last.n += s.n
			return
		}
	}
	w.pieces = append(w.pieces, piece{off, s})
}

// expand reads and decompresses the windows that produce submits, on several CPUs.
func expand(ctx context.Context, emit func(off int64, data []byte, done int64) error, produce func(submit func(window) error) error) error {
	g, ctx := errgroup.WithContext(ctx)
	windows := make(chan window)
	var mu sync.Mutex
	var done int64
	for range min(runtime.GOMAXPROCS(0), maxWorkers) {
		g.Go(func() (err error) {
			var x expander
			defer x.close()
			for w := range windows {
				var data []byte
				if data, err = x.read(w); err == nil {
					mu.Lock()
					done = max(done, w.off+w.n)
					err = emit(w.off, data, done)
					mu.Unlock()
				}
				if err != nil {
					break
				}
			}
			return err
		})
	}
	g.Go(func() error {
		defer close(windows)
		return produce(func(w window) error {
			select {
			case windows <- w:
				return nil
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		})
	})
	return g.Wait()
}

// expander holds the buffers and decompressors of one worker.
type expander struct {
	buffer, packed, unit []byte
	// unitOf is the compressed span whose whole content is in unit.
	unitOf span
	input  bytes.Reader
	flate  io.ReadCloser
	zlib   io.ReadCloser
	zstd   *zstd.Decoder
}

func (x *expander) close() {
	if x.zstd != nil {
		x.zstd.Close()
	}
}

// sized returns a buffer of n bytes, which is *b if that is large enough.
func sized(b *[]byte, n int64) []byte {
	if int64(cap(*b)) < n {
		*b = make([]byte, n)
	}
	return (*b)[:n]
}

// read returns a window's content without its last zeros.
func (x *expander) read(w window) ([]byte, error) {
	data, end := sized(&x.buffer, windowBytes), int64(0)
	for _, p := range w.pieces {
		clear(data[end : p.off-w.off])
		end = p.off - w.off + p.n
		if err := x.fill(data[p.off-w.off:end], p.span); err != nil {
			return nil, err
		}
	}
	return data[:end], nil
}

func (x *expander) fill(data []byte, s span) error {
	switch {
	case s.kind == stored:
		return s.f.readInto(data, s.at)
	case s.skip == 0 && s.n == s.size:
		return x.decompress(data, s)
	case x.unitOf.f != s.f || x.unitOf.at != s.at || x.unitOf.size != s.size:
		if err := x.decompress(sized(&x.unit, s.size), s); err != nil {
			return err
		}
		x.unitOf = s
	}
	copy(data, x.unit[s.skip:s.size])
	return nil
}

func (x *expander) decompress(data []byte, s span) (err error) {
	packed := sized(&x.packed, max(0, min(s.length, s.f.size-s.at))) // the length is rounded up
	if err := s.f.readInto(packed, s.at); err != nil {
		return err
	}
	x.input.Reset(packed)
	r, err := x.reader(s.kind)
	if err == nil {
		_, err = io.ReadFull(r, data)
	}
	if err == nil && s.kind == zlibbed { // its checksum follows the rest of the grain
		if _, err = io.CopyN(io.Discard, r, windowBytes); errors.Is(err, io.EOF) {
			err = nil
		}
	}
	if err != nil {
		return invalid("the image has truncated or corrupt compressed data: %s", err)
	}
	return nil
}

func (x *expander) reader(kind spanKind) (_ io.Reader, err error) {
	switch {
	case kind == deflated && x.flate == nil:
		x.flate = flate.NewReader(&x.input)
		return x.flate, nil
	case kind == deflated:
		return x.flate, x.flate.(flate.Resetter).Reset(&x.input, nil)
	case kind == zlibbed && x.zlib == nil:
		x.zlib, err = zlib.NewReader(&x.input)
		return x.zlib, err
	case kind == zlibbed:
		return x.zlib, x.zlib.(zlib.Resetter).Reset(&x.input, nil)
	case x.zstd == nil:
		x.zstd, err = zstd.NewReader(&x.input, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(4*windowBytes))
		return x.zstd, err
	}
	return x.zstd, x.zstd.Reset(&x.input)
}

// readInto fills b with the bytes at off.
func (f *file) readInto(b []byte, off int64) error {
	if off < 0 || off > f.size-int64(len(b)) {
		return invalid("image is truncated: cannot read %d bytes at offset %d, the file has %d", len(b), off, f.size)
	}
	if n, err := f.r.ReadAt(b, off); n < len(b) {
		return fmt.Errorf("reading an image: %w", err)
	}
	return nil
}

// table caches the last block of an image's metadata.
type table struct {
	at   int64
	data []byte
}

// entry returns the i-th of the entries at an offset.
func (t *table) entry(f *file, at, i, width int64) ([]byte, error) {
	if at += i * width; at < t.at || at+width > t.at+int64(len(t.data)) {
		t.at, t.data = at, sized(&t.data, max(width, min(4<<10, f.size-at)))
		if err := f.readInto(t.data, at); err != nil {
			t.data = nil
			return nil, err
		}
	}
	return t.data[at-t.at:][:width], nil
}
