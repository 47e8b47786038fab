package filecopy

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"
)

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

// A process that is killed cannot clean up, so an unfinished file must not have a name.
func TestUnfinishedFileHasNoName(t *testing.T) {
	dir, content := t.TempDir(), bytes.Repeat([]byte("x"), 4096)
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	if err := w.WriteHeader(&tar.Header{Name: ".", Typeflag: tar.TypeReg, Mode: 0o600, Size: int64(len(content))}); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(content); err != nil {
		t.Fatal(err)
	}
	midway := readerFunc(func([]byte) (int, error) {
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Errorf("during the copy, the directory has %v, %v", entries, err)
		}
		return 0, io.EOF
	})
	in := io.MultiReader(bytes.NewReader(archive.Next(2048)), midway, &archive)
	if err := (Destination{Path: dir, Name: "data"}).Unpack(in, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(filepath.Join(dir, "data")); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the copy has %d bytes, %v", len(got), err)
	}
}
