package ocirepo

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestFileImage(t *testing.T) {
	for _, size := range []int{0, 1, tarBlock, tarBlock + 1} {
		content := strings.Repeat("x", size)
		repo, reference, err := FileImage("upload/app", strings.NewReader(content), int64(size))
		if err != nil {
			t.Fatal(err)
		}
		c, _, err := repo.(*archive).parse(reference)
		if err != nil {
			t.Fatal(err)
		}
		layer := c.Layers[0]
		data, err := ReadBlob(t.Context(), repo, string(layer.Digest), 1<<20)
		if err != nil || int64(len(data)) != layer.Size || digest.FromBytes(data) != layer.Digest {
			t.Fatalf("size %d: the layer has %d bytes, and its descriptor is %v: %v", size, len(data), layer, err)
		}
		files := tar.NewReader(bytes.NewReader(data))
		h, err := files.Next()
		if got, _ := io.ReadAll(files); err != nil || h.Name != "upload/app" || string(got) != content {
			t.Errorf("size %d: got %v with %d bytes, %v", size, h, len(got), err)
		}
		if _, err := files.Next(); !errors.Is(err, io.EOF) {
			t.Errorf("size %d: after the file: %v", size, err)
		}
	}
}
