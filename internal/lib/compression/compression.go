// Package compression reads gzip, bzip2, xz and Zstandard streams. Callers limit the size of the result.
package compression

import (
	"compress/bzip2"
	"compress/gzip"
	"io"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// NewReader decompresses r in the format that ends kind, which is a file extension such as ".xz" or "tgz". Content of any
// other kind is read unchanged.
func NewReader(r io.Reader, kind string) (io.ReadCloser, error) {
	switch {
	case strings.HasSuffix(kind, "gz"):
		return gzip.NewReader(r)
	case strings.HasSuffix(kind, "bz2"):
		return io.NopCloser(bzip2.NewReader(r)), nil
	case strings.HasSuffix(kind, "xz"):
		z, err := xz.NewReader(r)
		return io.NopCloser(z), err
	case strings.HasSuffix(kind, "zst"):
		z, err := zstd.NewReader(r)
		if err != nil {
			return nil, err
		}
		return z.IOReadCloser(), nil
	}
	return io.NopCloser(r), nil
}
