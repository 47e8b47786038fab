package volumes

import (
	"context"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// Adopting one disk of a VM that has moved since a cluster snapshot corrects the records of all its disks.
func TestAdoptRelocatesVM(t *testing.T) {
	f, ids := newFailover(), map[string]string{"db.root": uuid.NewString(), "db.data": uuid.NewString()}
	alloc, holders := uuid.NewString(), []string{"n2", "n3"}
	f.write(func(tx *state.Tx) {
		tx.PutNamespace(&berthv1.Namespace{Name: "default"})
		for _, id := range holders {
			tx.PutNode(&berthv1.Node{Id: id, Name: id, Status: berthv1.Node_ready, FeatureLevel: 4, StoragePools: []*berthv1.NodePool{{Name: "local"}}})
		}
		var grants []*berthv1.VolumeGrant
		for name, id := range ids {
			grants = append(grants, &berthv1.VolumeGrant{Namespace: "default", Name: name, Pool: "local", Access: berthv1.AccessSingleWriter})
			tx.PutVolume(&berthv1.Volume{
				Namespace: "default", Name: name, NodeId: "n2", Status: berthv1.Volume_ready, Spec: &berthv1.VolumeSpec{Pool: "local"},
				State: &berthv1.VolumeState{Id: id, Pool: "local", Vm: "db", VmId: "vm", Missing: true, ClaimNodes: []string{"n2"},
					Leftovers: []*berthv1.VolumeCopy{{Pool: "local", NodeId: "n3"}}},
			})
		}
		tx.PutAlloc(&berthv1.Alloc{Id: alloc, Namespace: "default", Job: "db", Group: "vm", NodeId: "n2", Assignment: &berthv1.Assignment{Volumes: grants}})
	})
	f.cfg.Open = func(_ context.Context, node string, _ *berthv1.StreamOrder) (Stream, error) {
		if slices.Contains(holders, node) {
			return doneStream{}, nil
		}
		return &answered{frames: []*berthv1.StreamFrame{{Body: &berthv1.StreamFrame_Problem{Problem: problem.New(problem.NotFound, "", "missing").Proto()}}}}, nil
	}
	f.cfg.Propose = func(ctx context.Context, e *berthv1.LogEntry) (fsm.Result, error) {
		if first := e.GetPoolVolumeChanged(); first != nil {
			view := f.store.View()
			f.write(func(tx *state.Tx) {
				for _, c := range append([]*berthv1.PoolVolumeChanged{first}, first.GetAlso()...) {
					tx.DeleteVolume(volumerules.Stored(view, c.GetVolume()))
					tx.PutVolume(c.GetVolume())
				}
			})
			return fsm.Result{}, nil
		}
		return f.apply(ctx, e)
	}
	adopt := func() error {
		_, err := f.Adopt(t.Context(), "default", "db.root", ids["db.root"], &berthv1.VolumeSpec{}, f.store.View().Node("n3"), false)
		return err
	}
	if err := adopt(); !problem.Is(err, problem.Conflict) || len(f.events) > 0 {
		t.Fatalf("adopting a second copy: %v, with %v", err, f.events)
	}
	holders = nil
	if err := adopt(); !problem.Is(err, problem.NotFound) || len(f.events) > 0 {
		t.Fatalf("adopting no data: %v, with %v", err, f.events)
	}
	holders = []string{"n3"}
	if err := adopt(); err != nil || !slices.Equal(f.events, []string{"stop n2"}) {
		t.Fatalf("adopting the moved data: %v, with %v", err, f.events)
	}
	for name := range ids {
		v := volumerules.Find(f.store.View(), "default", name)
		if x := v.GetState(); v.GetNodeId() != "n3" || x.GetVmId() != "vm" || x.GetMissing() || len(x.GetLeftovers()) > 0 {
			t.Errorf("the record is %v", v)
		}
	}
}
