package registry

import (
	"testing"

	"github.com/berthd/berth/problem"
)

func TestDeleteWithTagAndDigestSparesOtherTags(t *testing.T) {
	w := newWorld(t)
	old := w.image("app:staging", "old")
	w.image("app:production", "old")
	pinned := "app:staging@" + old.Digest.String()
	w.must(w.delete(pinned, false))
	w.has(old)
	w.refuses(w.delete(pinned, false), problem.Conflict, "production")
	current := w.image("app:production", "new")
	w.must(w.delete(pinned, false))
	w.has(current)
}

func TestExpand(t *testing.T) {
	w := newWorld(t)
	digest := w.image("app:1", "one").Digest.String()
	w.image("app:2", "two")
	for _, short := range []string{digest[:19], digest[:40], digest} {
		if ref, err := Expand(w.Store.View(), named("app@"+short)); err != nil || ref.Digest != digest {
			t.Errorf("%s: got %s, %v", short, ref, err)
		}
	}
	_, err := Expand(w.Store.View(), named("other@"+digest[:19]))
	w.refuses(err, problem.NotFound, "not found")
	if ref, _ := Expand(w.Store.View(), named("app@"+digest[:18])); ref.Digest == digest {
		t.Error("11 digits selected an image")
	}
}
