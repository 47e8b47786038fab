package fsm

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/image/imagequota"
)

func imageWorld(t *testing.T) (w *world, register func(*berthv1.ImageRegistered) error) {
	w = newWorld(t)
	w.index++
	w.store.Update(w.index, epoch, func(tx *state.Tx) {
		tx.SetFeatureLevel(berthv1.FeatureLevel())
		tx.PutNamespace(&berthv1.Namespace{Name: "red", Id: "1", Quota: &berthv1.Quota{StorageMib: 10}})
	})
	return w, func(cmd *berthv1.ImageRegistered) error {
		return w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageRegistered{ImageRegistered: cmd}})
	}
}

func TestImageQuota(t *testing.T) {
	w, register := imageWorld(t)
	red := func(name, digest string, mib uint64) *berthv1.Image {
		return &berthv1.Image{Namespace: "red", Name: name, Digest: digest, Size: mib << 20}
	}
	for _, c := range []struct {
		name string
		cmd  *berthv1.ImageRegistered
		want problem.Kind
	}{
		{"a shared image has no quota", &berthv1.ImageRegistered{Image: &berthv1.Image{Name: "s", Digest: "s", Size: 20 << 20}}, ""},
		{"within the quota", &berthv1.ImageRegistered{NamespaceId: "1", Image: red("a", "a", 6)}, ""},
		{"the namespace has the file", &berthv1.ImageRegistered{NamespaceId: "1", Image: red("b", "a", 6)}, ""},
		{"only others have the file", &berthv1.ImageRegistered{NamespaceId: "1", Image: red("c", "s", 20)}, problem.Exhausted},
		{"disks count together", &berthv1.ImageRegistered{NamespaceId: "1", Image: red("c", "c", 3), Others: []*berthv1.Image{red("d", "d", 3)}}, problem.Exhausted},
		{"size limit", &berthv1.ImageRegistered{NamespaceId: "1", Image: red("c", "c", 2), MaxMib: new(uint64(7))}, problem.Exhausted},
		{"count limit", &berthv1.ImageRegistered{NamespaceId: "1", Image: red("c", "c", 1), MaxCount: new(uint32(2))}, problem.Exhausted},
		{"an earlier namespace of the name", &berthv1.ImageRegistered{NamespaceId: "0", Image: red("c", "c", 1)}, problem.NotFound},
	} {
		if err := register(c.cmd); c.want == "" && err != nil || c.want != "" && !problem.Is(err, c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
	view := w.store.View()
	if got := view.ImageBytes("red"); got != 6<<20 {
		t.Errorf("red uses %d bytes", got)
	}
	if !view.IsForeignImage("blue", "a") || view.IsForeignImage("red", "a") || view.IsForeignImage("blue", "s") {
		t.Error("only red may read the file a, and everyone the file s")
	}
}

func TestImagesOfClonesBlockNothing(t *testing.T) {
	w, register := imageWorld(t)
	for _, cmd := range []*berthv1.ImageRegistered{
		{NamespaceId: "1", Image: &berthv1.Image{Namespace: "red", Name: "golden", Digest: "g", Size: 10 << 20}},
		{NamespaceId: "1", Image: &berthv1.Image{Namespace: "red", Name: "clone-twin", Digest: "c", Size: 20 << 20}, MaxMib: new(imagequota.Exempt)},
	} {
		if err := register(cmd); err != nil {
			t.Fatal(err)
		}
	}
	deleteRed := func() error {
		return w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_NamespaceDeleted{NamespaceDeleted: &berthv1.NamespaceDeleted{Name: "red"}}})
	}
	if err := deleteRed(); !problem.Is(err, problem.Conflict) || w.store.View().ImageIn("red", "clone-twin") == nil {
		t.Fatalf("with an imported image: %v", err)
	}
	if err := w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageDeleted{ImageDeleted: &berthv1.ImageDeleted{Namespace: "red", Name: "golden", Digests: []string{"g"}}}}); err != nil {
		t.Fatal(err)
	}
	if err := deleteRed(); err != nil || w.store.View().ImageBytes("red") != 0 {
		t.Errorf("with only a clone's image: %v; %d bytes remain", err, w.store.View().ImageBytes("red"))
	}
}

func TestOnlyUnusedImagesExpire(t *testing.T) {
	w, register := imageWorld(t)
	for _, name := range []string{"used", "unused"} {
		if err := register(&berthv1.ImageRegistered{Image: &berthv1.Image{Namespace: "default", Name: name, Digest: "d", ExpireTime: timestamp(epoch)}}); err != nil {
			t.Fatal(err)
		}
	}
	config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue("used@d")}}
	job := &berthv1.Job{Name: "vm", Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}}}
	if err := w.register(&berthv1.JobRegistered{Job: job}); err != nil {
		t.Fatal(err)
	}
	for name, kept := range map[string]bool{"used": true, "unused": false} {
		err := w.put(&berthv1.LogEntry{Fact: &berthv1.LogEntry_ImageDeleted{ImageDeleted: &berthv1.ImageDeleted{Namespace: "default", Name: name, Digests: []string{"d"}, Expired: true}}})
		if got := w.store.View().ImageIn("default", name) != nil; err != nil || got != kept {
			t.Errorf("image %s is kept: %t, want %t (%v)", name, got, kept, err)
		}
	}
}
