package image

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestOnlyTheTemplatesOwnVersionIsNeeded(t *testing.T) {
	store := state.New()
	disk, later := &berthv1.Image{Namespace: "shop", Name: "golden-data", Digest: "a"}, &berthv1.Image{Namespace: "shop", Name: "golden-data", Digest: "b"}
	foreign := &berthv1.Image{Namespace: "rival", Name: "golden-data", Digest: "a"}
	store.Update(1, time.Now(), func(tx *state.Tx) {
		for _, i := range []*berthv1.Image{disk, later, foreign, {Namespace: "shop", Name: "golden", Digest: "c", ExtraDisks: []*berthv1.ImageDisk{{Image: disk.Ref()}}}} {
			tx.PutImage(i)
		}
	})
	for image, want := range map[*berthv1.Image]bool{disk: true, later: false, foreign: false} {
		if got := needed(store.View(), image); got != want {
			t.Errorf("%v: needed is %t", image, got)
		}
	}
}
