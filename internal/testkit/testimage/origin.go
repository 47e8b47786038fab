package testimage

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"golang.org/x/time/rate"
)

// originPiece is the number of bytes for which a response waits for the rate limit.
const originPiece = 32 << 10

// Origin is a read-only registry with limited bandwidth. All its repositories have the same images.
type Origin struct {
	// Sent counts the bytes of all response bodies.
	Sent atomic.Int64

	limiter *rate.Limiter
	blobs   sync.Map // originBlob by tag or digest
}

type originBlob struct {
	data              []byte
	mediaType, digest string
}

// NewOrigin returns an Origin that sends bytesPerSecond to all clients together.
func NewOrigin(bytesPerSecond float64) *Origin {
	// The burst makes up for late timers.
	return &Origin{limiter: rate.NewLimiter(rate.Limit(bytesPerSecond), 8*originPiece)}
}

// Add serves an image under a tag, and returns the size of its layers.
func (o *Origin) Add(tag string, img v1.Image) (size int64, _ error) {
	manifest, err := img.Manifest()
	if err != nil {
		return 0, err
	}
	raw, _ := img.RawManifest() // these succeed if Manifest does
	config, _ := img.RawConfigFile()
	digest, _ := img.Digest()
	for _, key := range []string{tag, digest.String()} {
		o.blobs.Store(key, originBlob{raw, string(manifest.MediaType), digest.String()})
	}
	o.blobs.Store(manifest.Config.Digest.String(), originBlob{data: config})
	for _, desc := range manifest.Layers {
		layer, err := img.LayerByDigest(desc.Digest)
		if err != nil {
			return 0, err
		}
		r, err := layer.Compressed()
		if err != nil {
			return 0, err
		}
		data, err := io.ReadAll(r)
		if err != nil {
			return 0, err
		}
		o.blobs.Store(desc.Digest.String(), originBlob{data: data})
		size += desc.Size
	}
	return size, nil
}

func (o *Origin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	found, ok := o.blobs.Load(path.Base(r.URL.Path))
	if !ok {
		http.NotFound(w, r)
		return
	}
	blob := found.(originBlob)
	if w.Header().Set("Content-Type", "application/octet-stream"); blob.digest != "" {
		w.Header().Set("Content-Type", blob.mediaType)
		w.Header().Set("Docker-Content-Digest", blob.digest)
	}
	http.ServeContent(limitedWriter{w, r.Context(), o}, r, "", time.Time{}, bytes.NewReader(blob.data))
}

type limitedWriter struct {
	http.ResponseWriter
	ctx    context.Context
	origin *Origin
}

func (w limitedWriter) Write(p []byte) (n int, err error) {
	for n < len(p) && err == nil {
		piece := p[n:min(len(p), n+originPiece)]
		if err = w.origin.limiter.WaitN(w.ctx, len(piece)); err == nil {
			w.origin.Sent.Add(int64(len(piece)))
			_, err = w.ResponseWriter.Write(piece)
			n += len(piece)
		}
	}
	return n, err
}
