package extents

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestReplace(t *testing.T) {
	content := func(patterns ...byte) (b []byte) {
		for _, p := range patterns {
			b = append(b, bytes.Repeat([]byte{p}, MaxChunk)...)
		}
		return b
	}
	for _, thick := range []bool{false, true} {
		path, want := filepath.Join(t.TempDir(), "data"), content(1, 0, 7, 0, 0, 9, 0)
		if err := os.WriteFile(path, content(1, 2, 3, 0, 5, 0, 6), 0o600); err != nil {
			t.Fatal(err)
		}
		var frames bytes.Buffer
		for i, chunk := range slices.Collect(slices.Chunk(want, MaxChunk)) {
			if chunk[0] != 0 {
				if err := writeFrame(&frames, int64(i)*MaxChunk, chunk); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := replace(path, int64(len(want)), thick, &frames); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
			t.Errorf("thick=%v: the content differs: %v", thick, err)
		}
	}
}
