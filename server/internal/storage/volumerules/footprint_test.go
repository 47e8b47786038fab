package volumerules

import (
	"testing"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestBaseCountsOnce(t *testing.T) {
	image := func(namespace string) *berthv1.Image {
		return &berthv1.Image{Namespace: namespace, Name: "os", Digest: "sha256:a", Size: 30 << 20}
	}
	overlay := func(v *berthv1.Volume) {
		v.State.Handle = map[string]string{storagekind.BaseHandle: storagekind.FormatBase("sha256:a", 30<<20)}
	}
	for _, c := range []struct {
		name  string
		items []any
		want  uint64
	}{
		{"with its image", []any{image("small"), volume("small/a", 32, on("n1"), overlay)}, 62},
		{"without its image", []any{volume("small/a", 32, on("n1"), overlay), volume("small/b", 32, on("n1"), overlay)}, 94},
		{"with another namespace's image", []any{image("default"), volume("small/a", 32, on("n1"), overlay)}, 62},
		{"in the recycle bin", []any{volume("small/a", 32, on("n1"), overlay, deleted)}, 62},
		{"on a removed node", []any{volume("small/a", 32, on("gone"), overlay)}, 0},
	} {
		if got := NamespaceMiB(world(c.items...), "small"); got != c.want {
			t.Errorf("%s: %d MiB, want %d", c.name, got, c.want)
		}
	}
}
