package directory

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

func check(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// withEarlier returns a backend that has the directory default/data as an earlier release stored it.
func withEarlier(t *testing.T, owner string) (b *Backend, entry string) {
	b = New(t.TempDir(), slog.New(slog.DiscardHandler))
	entry = filepath.Join(b.root, "default", "data")
	check(t, os.MkdirAll(entry, 0o700), os.WriteFile(filepath.Join(entry, "file"), []byte("old"), 0o600))
	if owner != "" {
		check(t, os.WriteFile(ownerFile(entry), []byte(owner), 0o600))
	}
	return b, entry
}

func wantFile(t *testing.T, dir, want string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(dir, "file")); string(got) != want {
		t.Fatalf("%s has %q, want %q (%v)", dir, got, want, err)
	}
}

// crashes reports whether f has reached its nth failpoint, at which it was stopped.
func crashes(n int, f func()) (crashed bool) {
	defer func() {
		storage.Failpoint = func() {}
		crashed = recover() != nil
	}()
	storage.Failpoint = func() {
		if n--; n == 0 {
			panic("crash")
		}
	}
	f()
	return false
}

func TestAdoptionSurvivesCrashes(t *testing.T) {
	img := storage.Image{ID: "id", Label: "default/data"}
	for step := 1; ; step++ {
		b, entry := withEarlier(t, "")
		mounted, err := os.Stat(entry)
		check(t, err)
		crashed := crashes(step, func() { check(t, b.Adopt(img)) })
		path, err := b.UnadoptedPath("default", "data", "")
		if wantFile(t, path, "old"); err != nil || len(b.Unadopted()) != 1 {
			t.Fatalf("step %d: tasks can no longer use the name: %v, %v", step, b.Unadopted(), err)
		}
		check(t, b.Adopt(img), b.Release(storage.Image{ID: "other", Label: img.Label}), b.Adopt(img))
		if now, err := os.Stat(b.Path(img)); err != nil || !os.SameFile(mounted, now) {
			t.Fatalf("step %d: the directory was replaced: %v", step, err)
		}
		wantFile(t, entry, "old")
		if ids, err := b.List(t.Context()); err != nil || !slices.Equal(ids, []string{"id"}) || len(b.Unadopted()) > 0 {
			t.Fatalf("step %d: the pool has %v and %v (%v)", step, ids, b.Unadopted(), err)
		}
		if !crashed {
			if step < 3 {
				t.Fatal("the adoption has no failpoints")
			}
			return
		}
	}
}

func TestAdoptionCreatesNothing(t *testing.T) {
	b, _ := withEarlier(t, "")
	check(t, b.Adopt(storage.Image{ID: "id", Label: "default/data"}))
	for _, label := range []string{"default/missing", "default/data"} { // the second is another volume's link
		if err := b.Adopt(storage.Image{ID: "other", Label: label}); !problem.Is(err, problem.NotFound) {
			t.Errorf("%s: %v", label, err)
		}
	}
	for _, label := range []string{"default/..", "../x", "default/a/b", "/x"} {
		if err := b.Adopt(storage.Image{ID: "other", Label: label}); !problem.Is(err, problem.Invalid) {
			t.Errorf("%s: %v", label, err)
		}
	}
}

func TestDirectoryOfAnotherNamespace(t *testing.T) {
	b, entry := withEarlier(t, `{"namespace_id": "b", "job_namespace_id": "b"}`)
	if _, err := b.UnadoptedPath("default", "data", ""); err == nil || b.Unadopted()[0].GetNamespaceId() != "b" {
		t.Errorf("another namespace may mount it: %v", b.Unadopted())
	}
	img := storage.Image{ID: "unknown", Label: "default/data"}
	check(t, b.Release(img), b.Release(img))
	wantFile(t, b.Path(img), "old")
	if left, _ := os.ReadDir(filepath.Dir(entry)); len(left) > 0 {
		t.Errorf("left %v", left)
	}
}

func TestNamePassesBetweenVolumes(t *testing.T) {
	b, entry := withEarlier(t, "")
	first, second := storage.Image{ID: "first", Label: "default/data"}, storage.Image{ID: "second", Label: "default/data", Stage: "a"}
	_, err := b.Create(t.Context(), second)
	check(t, err, os.WriteFile(filepath.Join(b.Path(second), "file"), []byte("new"), 0o600), b.Commit(t.Context(), second))
	second.Stage = ""
	check(t, b.Link(second))
	wantFile(t, entry, "old")

	check(t, b.Adopt(first), b.Release(first), b.Link(second), b.Destroy(t.Context(), first))
	wantFile(t, entry, "new")

	second.Label = "default/renamed"
	check(t, b.Link(second))
	wantFile(t, filepath.Join(b.root, second.Label), "new")
	check(t, b.Destroy(t.Context(), second), b.Destroy(t.Context(), second))
	for _, dir := range []string{"default", dataDir} {
		if left, _ := os.ReadDir(filepath.Join(b.root, dir)); len(left) > 0 {
			t.Errorf("left %v", left)
		}
	}
}
