// Package image transfers a disk image from a conductor to a machine. The conductor's Source
// splits a raw or qcow2 image into chunks and lists the SHA-256 of those that are not all zeros.
// The ramdisk's Writer verifies each chunk before writing it, and zeroes everything in between.
package image

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/problem"
)

// MaxSize limits the virtual size of an image, in bytes.
const MaxSize = 1 << 40

// Source serves one image to any number of machines.
type Source struct {
	// Hints are the architecture and firmware that the image appears to need.
	Hints diskimage.Hints

	file     *os.File
	contents *io.SectionReader
	manifest order.Manifest
	encoded  []byte
	image    order.Image
}

// Open validates an image and reads it once to compute the manifest. The file must not change
// until Close.
func Open(ctx context.Context, path string) (*Source, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	s := &Source{file: f}
	if err := s.index(ctx); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return s, nil
}

func (s *Source) index(ctx context.Context) error {
	stat, err := s.file.Stat()
	if err != nil {
		return err
	}
	contents, info, err := diskimage.Contents(s.file, stat.Size())
	if err != nil {
		return err
	}
	if contents.Size() > MaxSize {
		return problem.New(problem.Invalid, "", "the image's virtual size of %d GiB exceeds %d GiB", contents.Size()>>30, MaxSize>>30).
			WithRemedy("shrink the image, and let its root partition grow on first boot")
	}
	s.Hints, s.contents, s.manifest.Size = info.Hints, contents, contents.Size()
	buffer := make([]byte, order.ChunkSize)
	for off := int64(0); off < contents.Size(); off += order.ChunkSize {
		if err := ctx.Err(); err != nil {
			return err
		}
		if info.Format == diskimage.Raw && s.isHole(off) {
			continue
		}
		p := buffer[:min(order.ChunkSize, contents.Size()-off)]
		if _, err := contents.ReadAt(p, off); err != nil {
			return fmt.Errorf("reading the image at offset %d: %w", off, err)
		}
		if p[0] != 0 || !bytes.Equal(p[1:], p[:len(p)-1]) {
			sum := sha256.Sum256(p)
			s.manifest.Chunks = append(s.manifest.Chunks, order.Chunk{Offset: off, SHA256: sum[:]})
		}
	}
	s.encoded, err = json.Marshal(s.manifest)
	s.image = order.Image{Manifest: digest(s.encoded), Size: contents.Size()}
	return err
}

// isHole reports whether the file system stores no data for the chunk at off.
func (s *Source) isHole(off int64) bool {
	next, err := s.file.Seek(off, unix.SEEK_DATA)
	return errors.Is(err, unix.ENXIO) || err == nil && next >= off+order.ChunkSize
}

func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// Image returns the description for an order.
func (s *Source) Image() order.Image { return s.image }

// Close closes the file, which aborts transfers in flight.
func (s *Source) Close() error { return s.file.Close() }

// sendBuffers are smaller than a chunk, because a conductor serves hundreds of machines
// concurrently.
var sendBuffers = sync.Pool{New: func() any { return new([128 << 10]byte) }}

// ServeHTTP serves order.PathManifest and order.PathChunks. The caller authenticates requests, and
// must not limit how long a response takes.
func (s *Source) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case order.PathManifest:
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(s.encoded)
	case order.PathChunks:
		first, err1 := strconv.Atoi(r.URL.Query().Get("first"))
		count, err2 := strconv.Atoi(r.URL.Query().Get("count"))
		if err1 != nil || err2 != nil || first < 0 || count < 1 || count > len(s.manifest.Chunks)-first {
			http.Error(w, fmt.Sprintf("first and count must select some of the %d chunks", len(s.manifest.Chunks)), http.StatusBadRequest)
			return
		}
		s.serveChunks(w, s.manifest.Chunks[first:first+count])
	default:
		http.NotFound(w, r)
	}
}

func (s *Source) serveChunks(w http.ResponseWriter, chunks []order.Chunk) {
	length := int64(len(chunks)-1)*order.ChunkSize + s.manifest.Length(chunks[len(chunks)-1])
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(length, 10))
	buffer := sendBuffers.Get().(*[128 << 10]byte)
	defer sendBuffers.Put(buffer)
	for _, c := range chunks {
		// The wrapper hides ReadFrom, which would use a smaller buffer.
		if _, err := io.CopyBuffer(struct{ io.Writer }{w}, io.NewSectionReader(s.contents, c.Offset, s.manifest.Length(c)), buffer[:]); err != nil {
			return // the client sees a short body and retries
		}
	}
}
