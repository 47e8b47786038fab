package image

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestStoppedVMRunsAfterItsImageIsDeleted(t *testing.T) {
	vm := func(image string) *berthv1.Job {
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(image)}}
		return &berthv1.Job{Namespace: "default", Name: "vm", Version: 1, Stopped: true,
			Groups: []*berthv1.Group{{Name: "g", Tasks: []*berthv1.Task{{Name: "t", Driver: "qemu", Config: config}}}}}
	}
	const pinned = "debian@sha256:0123456789abcdef"
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutJob(vm(pinned)) })
	for _, name := range []string{"debian", pinned} {
		if job, err := resolveImages(store.View(), vm(name)); err != nil || job.GetGroups()[0].PersistentDisks()[0].Image != pinned {
			t.Errorf("%s: %v, %v", name, job, err)
		}
	}
	restored := vm(pinned)
	restored.Name, restored.Restore = "lost", &berthv1.DiskRestore{}
	if _, err := resolveImages(store.View(), restored); err != nil {
		t.Errorf("a job that is restored from a backup: %v", err)
	}
	if _, err := resolveImages(store.View(), vm("other")); !problem.Is(err, problem.NotFound) {
		t.Errorf("an image that the job never had: %v", err)
	}
}
