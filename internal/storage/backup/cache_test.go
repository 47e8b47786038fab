package backup

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func wantCached(t *testing.T, dir, want string) {
	t.Helper()
	if names, _ := fs.Glob(os.DirFS(dir), "*"); strings.Join(names, " ") != want {
		t.Fatalf("the cache has %q, want %q", names, want)
	}
}

func TestTrimCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for _, name := range []string{strings.Repeat("a", 64), "berth-metadata-left.old", "photos", "checksums", "berth-metadata-busy", "berth-metadata-gone", "berth-metadata-local"} {
			must(t, os.MkdirAll(filepath.Join(dir, name, "data"), 0o700))
			must(t, os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Now()))
		}
		must(t, os.Mkdir(filepath.Join(dir, unsafeSumsDir), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, unsafeSumsDir, "1.0123456789abcdef"), nil, 0o600))
		trimAfter := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			TrimCache(dir, map[string]bool{"local": true})
			wantCached(t, dir, want)
		}
		busy := &Repository{cacheDir: dir, namespace: "busy"}
		_, releaseFirst := busy.useCache()
		_, releaseSecond := busy.useCache()
		releaseFirst()
		trimAfter(time.Hour, "berth-metadata-busy berth-metadata-local checksums photos")
		releaseSecond()
		trimAfter(cacheGrace, "berth-metadata-busy berth-metadata-local checksums photos")
		trimAfter(time.Second, "berth-metadata-local checksums photos")
	})
}

// restic fills the namespace's directory, and fills it again after its removal.
func TestBackupAfterTrimCache(t *testing.T) {
	t.Parallel()
	r := open(t, t.TempDir(), "p")
	for seed := range byte(2) {
		_, err := r.SaveVolume(t.Context(), volume("1", 0), disk(random(seed, 1<<20)))
		must(t, err)
		wantCached(t, r.cacheDir, "berth-metadata-default checksums")
		must(t, os.Chtimes(filepath.Join(r.cacheDir, "berth-metadata-default"), time.Time{}, time.Now().Add(-time.Hour)))
		TrimCache(r.cacheDir, nil)
		wantCached(t, r.cacheDir, "checksums")
	}
}
