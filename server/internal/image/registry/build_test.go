package registry

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestImageWithoutFilesIsNotReused(t *testing.T) {
	w := newWorld(t)
	w.index("app:all", w.image("app:1", "layer"))
	complete := func() bool {
		view := w.Store.View()
		return w.hasContent(t.Context(), view, view.ContainerImage(named("app:all")))
	}
	if !complete() {
		t.Error("a complete image counts as missing")
	}
	w.must(os.Remove(filepath.Join(w.dir, "sha256", digest.FromString("layer").Encoded())))
	if complete() {
		t.Error("an image without its layer counts as complete")
	}
}
