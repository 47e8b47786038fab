package storage

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestSnapshotInOwnDisksNeedsQuota(t *testing.T) {
	for _, c := range []struct {
		name, image       string
		usedMiB, quotaMiB uint64
		refused           bool
	}{
		{"no quota", "debian", 200, 0, false},
		{"at the quota", "debian", 100, 100, false},
		{"above the quota", "debian", 101, 100, true},
		{"only pool volumes, which have their own check", "", 101, 100, false},
	} {
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) {
			tx.SetFeatureLevel(berthv1.FeatureLevel())
			tx.PutNode(&berthv1.Node{Id: "n", Status: berthv1.Node_ready, RetainedDisks: []*berthv1.RetainedDisk{{Id: "d", Namespace: "team", Bytes: c.usedMiB << 20}}})
			tx.PutNamespace(&berthv1.Namespace{Name: "team", Quota: &berthv1.Quota{StorageMib: c.quotaMiB}})
		})
		task := &berthv1.Task{Name: "vm", Driver: "qemu", Config: &structpb.Struct{Fields: map[string]*structpb.Value{"image": structpb.NewStringValue(c.image)}}}
		vm := &volumerules.VM{Alloc: &berthv1.Alloc{Namespace: "team"}, Group: &berthv1.Group{Tasks: []*berthv1.Task{task}}, Task: task}
		if err := checkSnapshotQuota(store.View(), vm); (err != nil) != c.refused {
			t.Errorf("%s: got %v, want refusal: %t", c.name, err, c.refused)
		}
	}
}
