package image

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/berthd/berth/agent/internal/metal/disk"
)

// BenchmarkWrite compares writing an image (TLS, SHA-256) with a plain HTTP download to the same
// file, both until the data is on stable storage. The image has no zeros to skip.
func BenchmarkWrite(b *testing.B) {
	const size = 512 * mib
	content := randomBytes(size)
	path, target := tempFile(b, content), tempFile(b, content)
	source, err := Open(b.Context(), path)
	must(b, err)
	defer source.Close()
	secure := httptest.NewTLSServer(source)
	defer secure.Close()
	plain := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, path) }))
	defer plain.Close()
	get := func(server *httptest.Server, path string) io.ReadCloser {
		response, err := server.Client().Get(server.URL + path)
		must(b, err)
		return response.Body
	}
	download := func() {
		f, err := os.OpenFile(target, os.O_WRONLY, 0)
		must(b, err)
		defer f.Close()
		body := get(plain, "/")
		defer body.Close()
		_, err = io.CopyBuffer(struct{ io.Writer }{f}, body, make([]byte, mib))
		must(b, err)
		must(b, f.Sync())
	}
	write := func() {
		d, err := disk.Open(target)
		must(b, err)
		defer d.Close()
		w, err := NewWriter(b.Context(), source.Image(), func(_ context.Context, path string) (io.ReadCloser, error) { return get(secure, path), nil })
		must(b, err)
		must(b, w.Write(b.Context(), d, false, func(_, _ int64) {}))
	}
	download() // flushes the new file
	var took [2]time.Duration
	for b.Loop() {
		for i, run := range []func(){download, write} {
			start := time.Now()
			run()
			took[i] += time.Since(start)
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(b.N*size/mib)/took[0].Seconds(), "download-MiB/s")
	b.ReportMetric(float64(b.N*size/mib)/took[1].Seconds(), "write-MiB/s")
	b.ReportMetric(took[1].Seconds()/took[0].Seconds(), "x-download")
}
