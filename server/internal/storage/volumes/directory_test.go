package volumes

import (
	"context"
	"testing"

	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/footprint"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

func TestDirectoryIsRestrictedWhenItGrowsPastTheQuota(t *testing.T) {
	type step struct {
		usedMiB uint64
		stopped bool
	}
	directory := func(v *berthv1.Volume) func(*instances) {
		return func(f *instances) { f.write(func(tx *state.Tx) { tx.PutVolume(v) }) }
	}
	adopted := func() *berthv1.Volume {
		return volumerules.AdoptDirectory(&berthv1.Volume{Namespace: "shop", Name: "d", NodeId: "n1"}, "d", []*berthv1.VolumeClaim{{AllocId: allocID(1)}})
	}
	created := adopted()
	created.State.Handle = nil
	instance := func(sticky ...bool) func(*instances) {
		return func(f *instances) {
			for i, sticky := range sticky { // the allocation is created between the versions
				g := &berthv1.Group{Name: "g", Stateful: &berthv1.Stateful{StickyDisk: sticky}, Tasks: []*berthv1.Task{{Name: "t"}}}
				f.write(func(tx *state.Tx) {
					tx.PutJob(&berthv1.Job{Namespace: "shop", Name: "db", Version: uint64(i + 2), SubmitTime: hour(2 * i), Groups: []*berthv1.Group{g}})
				})
			}
			f.place(1, "n1", berthv1.Alloc_running, func(a *berthv1.Alloc) { a.JobVersion = uint64(len(sticky) + 1) })
			f.adopt("n1", found("a", 1))
		}
	}
	exempt := []step{{200, false}, {300, false}, {50, false}, {200, true}}
	for name, c := range map[string]struct {
		setup func(*instances)
		steps []step
	}{
		"new directory":        {directory(created), []step{{200, true}, {150, true}, {0, true}, {100, false}, {101, true}}},
		"charge is rounded up": {directory(created), []step{{99, false}}},
		"adopted directory":    {directory(adopted()), exempt},
		"restored snapshot":    {directory(Distrust(created, berthv1.FeatureLevel())), exempt},
		"adopted sticky disk":  {instance(true), exempt},
		"made sticky in place": {instance(false, true), []step{{200, true}}},
		"VM":                   {instance(), []step{{50, false}, {20000, false}}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newInstances(t, "")
			f.write(func(tx *state.Tx) {
				tx.PutNamespace(&berthv1.Namespace{Name: "shop", Id: "ns", Quota: &berthv1.Quota{StorageMib: 100}})
				if name != "VM" {
					tx.PutJob(&berthv1.Job{Namespace: "shop", Name: "db", Version: 1})
				}
			})
			c.setup(f)
			for _, s := range c.steps {
				stopped := false
				f.cfg.Open = func(_ context.Context, _ string, o *berthv1.StreamOrder) (Stream, error) {
					stopped = stopped || o.GetVolume().GetAction() == berthv1.VolumeOrder_restrict
					result := &berthv1.VolumeResult{UsedMib: s.usedMiB, Handle: map[string]string{storagekind.PathHandle: "/"}}
					return &answered{frames: []*berthv1.StreamFrame{{Body: &berthv1.StreamFrame_Volume{Volume: result}}}}, nil
				}
				f.Stat(t.Context(), f.volumes()[0])
				if v := f.volumes()[0]; stopped != s.stopped || storagekind.Oversize(v) != s.stopped || footprint.Charge(v) != v.GetState().GetChargedMib() {
					t.Fatalf("after %+v, the writers were stopped: %t; the record is %v", s, stopped, v)
				}
			}
		})
	}
}
