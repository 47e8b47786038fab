package image

import (
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Nodes cannot detect the format of a raw image that is not bootable.
func TestPrefetchOfARawImage(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutImage(&berthv1.Image{Name: "data", Digest: "sha256:" + strings.Repeat("1", 64), Format: "raw", Arch: "amd64"})
	})
	job, err := jobOfImage(store.View(), "default", &berthv1.PrefetchImageRequest{Image: "data"})
	if err != nil {
		t.Fatal(err)
	}
	if got := job.GetGroups()[0].GetTasks()[0].GetConfig().GetFields()["image_format"].GetStringValue(); got != "raw" {
		t.Errorf("image_format is %q, want raw", got)
	}
}
