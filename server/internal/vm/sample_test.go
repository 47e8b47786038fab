package vm

import (
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestSample(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: storagekind.StoragePool.Name, Name: "nas", Spec: resource.Encode(&berthv1.StoragePool{Filesystem: &berthv1.FilesystemPool{}})})
		for _, id := range []string{"h1", "h2"} {
			tx.PutNode(&berthv1.Node{
				Id: id, Name: id, Status: berthv1.Node_ready, Hardware: &berthv1.Hardware{DiskMib: 250},
				StoragePools: []*berthv1.NodePool{{Name: "local"}, {Name: "nas", CapacityMib: 750}},
			})
		}
	})
	disk := func(pool string) *berthv1.VM {
		return &berthv1.VM{Cpus: 1, Disks: []*berthv1.VMDisk{{Name: "root", SizeMib: 100, Pool: pool}}}
	}
	if s, err := Sample(store.View(), "shop", nil); err != nil || s.Size != "size medium (2 vCPUs, 4 GiB)" || s.Space != nil {
		t.Errorf("the default: %+v, %v", s, err)
	}
	if s, err := Sample(store.View(), "shop", disk("nas")); err != nil || s.Size != "1 vCPU, 4 GiB" || s.Space.Copies != 7 || len(s.Notes) > 0 {
		t.Errorf("a shared pool: %+v, %v", s, err)
	}
	if s, err := Sample(store.View(), "shop", disk("")); err != nil || s.Space.Copies != 4 || len(s.Notes) != 1 {
		t.Errorf("local disks: %+v, %v", s, err)
	}
	if _, err := Sample(store.View(), "shop", disk("missing")); !problem.Is(err, problem.NotFound) {
		t.Errorf("a missing pool: %v", err)
	}
}

func TestSampleHasTheBalloonOfANewVM(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) {
		tx.PutResource(&berthv1.Resource{Kind: fleetkind.NodePool.Name, Name: "default", Spec: resource.Encode(&berthv1.NodePoolPolicy{VmMemoryRatio: 2})})
	})
	for spec, want := range map[*berthv1.VM]bool{nil: true, {Balloon: new(false)}: false, {NodePool: "other"}: false} {
		if s, err := Sample(store.View(), "shop", spec); err != nil || configOf(s.Job).GetBalloon() != want {
			t.Errorf("%v: want a balloon: %t, got %+v, %v", spec, want, s, err)
		}
	}
}
