package fsm

import (
	"bytes"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestImages(t *testing.T) {
	w := newWorld(t)
	register := func(name, digest string) error {
		return w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageRegistered{ImageRegistered: &berthv1.ImageRegistered{
			Image: &berthv1.Image{Name: name, Digest: digest, Newest: true, Jobs: []string{"x"}},
		}}})
	}
	remove := func(name string, digests ...string) {
		t.Helper()
		if err := w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageDeleted{ImageDeleted: &berthv1.ImageDeleted{Name: name, Digests: digests}}}); err != nil {
			t.Fatal(err)
		}
	}
	digests := func(name string) (all []string) {
		for i := range w.store.View().ImageVersions("", name) {
			all = append(all, i.GetDigest())
		}
		return all
	}
	for _, digest := range []string{"a", "b", "a"} {
		if err := register("debian", digest); err != nil {
			t.Fatal(err)
		}
	}
	if err := register("debian", ""); err == nil {
		t.Error("an image without a digest was accepted")
	}
	_ = register("debian-13", "c")
	if got := digests("debian"); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("%v: want the latest import first", got)
	}
	view := w.store.View()
	a := view.Image("debian")
	if a.GetDigest() != "a" || a.GetCreateRevision() >= a.GetModifyRevision() || a.GetNewest() || a.GetJobs() != nil || a.GetImportTime() == nil {
		t.Errorf("%v", a)
	}
	if view.Image("debian@b").GetDigest() != "b" || view.Image("debian@c") != nil || view.Image("deb") != nil {
		t.Error("found by another name or digest")
	}
	var b bytes.Buffer
	if err := view.Write(&b); err != nil {
		t.Fatal(err)
	}
	restored, err := state.Read(&b)
	if err != nil || !bytes.Equal(restored.View().Hash(), view.Hash()) || restored.View().Image("debian@b") == nil {
		t.Errorf("a snapshot lost images: %v", err)
	}
	remove("debian", "a", "none")
	if got := digests("debian"); !slices.Equal(got, []string{"b"}) {
		t.Errorf("%v", got)
	}
	if changes, ok := w.store.Changes(view.Revision(), 10); len(changes) != 1 || changes[0].Table != state.TableImages || changes[0].Item() != nil {
		t.Errorf("%v, %v", changes, ok)
	}
	remove("debian", "b")
	if w.store.View().Image("debian") != nil || w.store.View().Image("debian-13") == nil {
		t.Error("the wrong image was deleted")
	}
}

func TestCreatingAnImageSupersedesNone(t *testing.T) {
	w := newWorld(t)
	create := func(name, disk, digest string) error {
		return w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageRegistered{ImageRegistered: &berthv1.ImageRegistered{
			Image: &berthv1.Image{Name: name, Digest: digest}, Others: []*berthv1.Image{{Name: disk, Digest: digest}}, CreateOnly: true,
		}}})
	}
	if err := create("golden", "golden-data", "a"); err != nil {
		t.Fatal(err)
	}
	if create("golden", "other", "b") == nil || create("other", "golden-data", "b") == nil || w.store.View().Image("other") != nil {
		t.Error("an image was superseded, or a refused one was stored")
	}
}
