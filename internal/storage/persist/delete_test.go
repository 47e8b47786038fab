package persist

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func TestDeleteNeedsACause(t *testing.T) {
	for name, tc := range map[string]struct {
		cause   Cause
		deleted bool
	}{
		"none":      {Cause{}, false},
		"requested": {Requested("a test"), true},
	} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, "disk/inner"), 0o700); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			err := Delete(slog.New(slog.DiscardHandler), filepath.Join(dir, "disk"), tc.cause)
			if left, _ := os.ReadDir(dir); (err == nil) != tc.deleted || (len(left) == 0) != tc.deleted {
				t.Errorf("%s: error %v, left %v", name, err, left)
			}
		}
	}
}

func TestMoveAndResumeKeepOtherData(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a", "b", trashPrefix + "c"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := Move(filepath.Join(dir, "a"), filepath.Join(dir, "b")); !errors.Is(err, fs.ErrExist) {
		t.Errorf("moving onto a file: %v", err)
	}
	err := Resume(dir)
	if left, _ := os.ReadDir(dir); err != nil || len(left) != 2 || left[0].Name() != "a" {
		t.Errorf("left %v, error %v", left, err)
	}
}
