package jsonfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

func TestReadAndWrite(t *testing.T) {
	path := filepath.Join(t.TempDir(), "record")
	var got map[string]int
	if err := Read(path, &got); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	if err := Write(path, map[string]int{"a": 1}, 0o600, atomicfile.NoSync); err != nil {
		t.Fatal(err)
	}
	if err := Write(path, func() {}, 0o600, atomicfile.NoSync); err == nil {
		t.Error("a function was encoded")
	}
	if err := Read(path, &got); err != nil || got["a"] != 1 {
		t.Errorf("got %v, %v", got, err)
	}
	if err := os.Truncate(path, 3); err != nil {
		t.Fatal(err)
	}
	if err := Read(path, &got); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a truncated file: %v", err)
	}
}
