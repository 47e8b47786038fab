package directory

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/problem"
)

// withImage returns a backend that has an image with one file, and two paths to lend it to.
func withImage(t *testing.T) (b *Backend, img storage.Image, first, second string) {
	dir := t.TempDir()
	b, img, first, second = New(dir, slog.New(slog.DiscardHandler)), storage.Image{ID: "id"}, filepath.Join(dir, "first"), filepath.Join(dir, "second")
	check(t, os.Mkdir(first, 0o700), os.WriteFile(filepath.Join(first, "file"), []byte("data"), 0o600), b.Import(img, first))
	return b, img, first, second
}

func TestLoansSurviveCrashes(t *testing.T) {
	for _, repeats := range []bool{false, true} { // the allocation may have ended during the crash
		for step, crashed := 1, true; crashed; step++ {
			b, img, first, second := withImage(t)
			original, err := os.Stat(b.Path(img))
			check(t, err)
			loan := func() {
				check(t, b.Lend(img, first), b.Lend(img, first))
				wantFile(t, first, "data")
				check(t, b.Reclaim(img, first))
			}
			crashed = crashes(step, loan)
			if wantFile(t, b.Path(img), "data"); b.Borrower(img) != "" {
				t.Fatalf("step %d: a link without its content counts as a loan", step)
			}
			if repeats {
				loan()
			}
			check(t, b.Lend(img, second), b.Reclaim(img, first))
			if now, err := os.Stat(second); err != nil || !os.SameFile(original, now) || b.Borrower(img) != second {
				t.Fatalf("step %d: lent to %q: %v", step, b.Borrower(img), err)
			}
		}
	}
}

func TestLentImageStaysWithItsBorrower(t *testing.T) {
	b, img, first, second := withImage(t)
	check(t, b.Lend(img, first))
	for name, err := range map[string]error{"Destroy": b.Destroy(t.Context(), img), "Lend": b.Lend(img, second), "Rename": b.Rename(img, "other")} {
		if !problem.Is(err, problem.Unavailable) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if err := b.Wrap(img, second); !problem.Is(err, problem.Conflict) {
		t.Errorf("Wrap: got %v", err)
	}
	b.RemoveIfEmpty(img)
	wantFile(t, b.Path(img), "data")
	check(t, b.Reclaim(img, first), b.Destroy(t.Context(), img))
}

func TestLinkInPlaceOfLentContentIsNotFollowed(t *testing.T) {
	b, img, first, second := withImage(t)
	check(t, b.Lend(img, first), os.Rename(first, second), os.Symlink(second, first), b.Reclaim(img, first))
	if err := b.Find(img); !problem.Is(err, problem.NotFound) {
		t.Errorf("got %v", err)
	}
	check(t, b.Destroy(t.Context(), img))
	wantFile(t, second, "data")
}
