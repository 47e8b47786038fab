package image

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/berthd/berth/agent/internal/metal/disk"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// maxManifest is large enough for the manifest of a MaxSize image that has no zero chunks.
	maxManifest = 100 << 20
	// inFlight is the number of chunks being hashed and written. They come from one stream, so a
	// hard disk sees nearly sequential writes.
	inFlight   = 8
	retryDelay = time.Second
)

// Fetch requests a path from the conductor and returns the body of a successful response.
type Fetch func(ctx context.Context, path string) (io.ReadCloser, error)

// Writer writes one image. It retries failed downloads until its context is cancelled, and
// continues at the chunk where they failed.
type Writer struct {
	fetch    Fetch
	manifest order.Manifest
	disk     *disk.Device
	buffers  chan []byte

	mu       sync.Mutex
	done     int64
	progress func(done, total int64)
}

// NewWriter downloads and verifies the manifest of an image.
func NewWriter(ctx context.Context, image order.Image, fetch Fetch) (*Writer, error) {
	for {
		data, err := fetchManifest(ctx, fetch)
		if err != nil {
			if err := delay.Sleep(ctx, retryDelay); err != nil {
				return nil, err
			}
			continue
		}
		if digest(data) != image.Manifest {
			return nil, fmt.Errorf("the image manifest has SHA-256 %s, but the order names %s", digest(data), image.Manifest)
		}
		manifest, err := parseManifest(data, image.Size)
		if err != nil {
			return nil, problem.New(problem.Invalid, "", "invalid image manifest: %w", err)
		}
		return &Writer{fetch: fetch, manifest: manifest}, nil
	}
}

func fetchManifest(ctx context.Context, fetch Fetch) ([]byte, error) {
	body, err := fetch(ctx, order.PathManifest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(io.LimitReader(body, maxManifest))
}

func parseManifest(data []byte, size int64) (order.Manifest, error) {
	var m order.Manifest
	if err := json.Unmarshal(data, &m); err != nil {
		return m, err
	}
	if m.Size != size || size <= 0 || size > MaxSize {
		return m, fmt.Errorf("size is %d, expected %d", m.Size, size)
	}
	previous := int64(-1)
	for i, c := range m.Chunks {
		if c.Offset <= previous || c.Offset >= size || c.Offset%order.ChunkSize != 0 || len(c.SHA256) != sha256.Size {
			return m, fmt.Errorf("chunk %d has a bad offset or digest", i)
		}
		previous = c.Offset
	}
	return m, nil
}

// Write writes the image to the start of the disk. If resume is set, it skips the chunks that the
// disk already has. The first chunk is written last, so that a partial image does not boot.
func (w *Writer) Write(ctx context.Context, d *disk.Device, resume bool, progress func(done, total int64)) error {
	if w.manifest.Size > d.Size {
		return fmt.Errorf("the image has %d bytes, but the disk has only %d", w.manifest.Size, d.Size)
	}
	w.disk, w.done, w.progress, w.buffers = d, 0, progress, make(chan []byte, inFlight)
	for range inFlight {
		w.buffers <- make([]byte, order.ChunkSize)
	}
	if err := w.zeroGaps(ctx); err != nil {
		return fmt.Errorf("zeroing the image's empty ranges: %w", err)
	}
	first := min(1, len(w.manifest.Chunks))
	for _, part := range [][2]int{{first, len(w.manifest.Chunks)}, {0, first}} {
		if err := w.writeRange(ctx, part[0], part[1], resume); err != nil {
			return err
		}
		if err := d.Sync(); err != nil {
			return err
		}
	}
	return nil
}

func (w *Writer) advance(n int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done += n
	w.progress(w.done, w.manifest.Size)
}

func (w *Writer) zeroGaps(ctx context.Context) error {
	var end int64
	for _, c := range w.manifest.Chunks {
		if err := w.disk.Zero(ctx, end, c.Offset-end, w.advance); err != nil {
			return err
		}
		end = c.Offset + w.manifest.Length(c)
	}
	return w.disk.Zero(ctx, end, w.manifest.Size-end, w.advance)
}

// writeRange writes the chunks with indexes in [from, to).
func (w *Writer) writeRange(ctx context.Context, from, to int, resume bool) error {
	present := make([]bool, to)
	for i := from; resume && i < to && ctx.Err() == nil; i++ {
		present[i] = w.isPresent(w.manifest.Chunks[i])
	}
	writes, writeCtx := errgroup.WithContext(ctx)
	for from < to && writeCtx.Err() == nil {
		end := from
		for end < to && !present[end] {
			end++
		}
		if end == from {
			from++
		} else if from = w.download(writeCtx, writes, from, end); from < end {
			delay.Sleep(writeCtx, retryDelay)
		}
	}
	if err := writes.Wait(); err != nil {
		return err
	}
	return ctx.Err()
}

// isPresent reports whether the disk has a chunk, and counts it as progress if so.
func (w *Writer) isPresent(c order.Chunk) bool {
	buffer := <-w.buffers
	defer func() { w.buffers <- buffer }()
	p := buffer[:w.manifest.Length(c)]
	if _, err := w.disk.ReadAt(p, c.Offset); err != nil || !matches(p, c) {
		return false
	}
	w.advance(int64(len(p)))
	return true
}

func matches(p []byte, c order.Chunk) bool {
	sum := sha256.Sum256(p)
	return bytes.Equal(sum[:], c.SHA256)
}

// download starts a write for each chunk in [from, to) as it arrives. It returns the index of the
// first chunk that it did not receive.
func (w *Writer) download(ctx context.Context, writes *errgroup.Group, from, to int) int {
	body, err := w.fetch(ctx, fmt.Sprintf("%s?first=%d&count=%d", order.PathChunks, from, to-from))
	if err != nil {
		return from
	}
	defer body.Close()
	for ; from < to && ctx.Err() == nil; from++ {
		c, buffer := w.manifest.Chunks[from], <-w.buffers
		p := buffer[:w.manifest.Length(c)]
		if _, err := io.ReadFull(body, p); err != nil {
			w.buffers <- buffer
			break
		}
		writes.Go(func() error {
			defer func() { w.buffers <- buffer }()
			return w.writeChunk(p, c)
		})
	}
	return from
}

func (w *Writer) writeChunk(p []byte, c order.Chunk) error {
	if !matches(p, c) {
		return fmt.Errorf("the chunk at offset %d does not match its SHA-256: the conductor's copy of the image is corrupt", c.Offset)
	}
	if _, err := w.disk.WriteAt(p, c.Offset); err != nil {
		return fmt.Errorf("writing at offset %d: %w", c.Offset, err)
	}
	w.advance(int64(len(p)))
	return nil
}
