package storage

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestVolumeNamesTheNodesOfWritersAndMoves(t *testing.T) {
	store := state.New()
	store.Update(1, time.Now(), func(tx *state.Tx) { tx.PutNode(&berthv1.Node{Id: "id", Name: "rack7"}) })
	stored := &berthv1.Volume{Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{
		Writers: []*berthv1.VolumeWriter{{NodeId: "id"}, {NodeId: "removed"}}, Move: &berthv1.VolumeCopy{NodeId: "id"},
	}}
	x := describeVolume(store.View(), stored).GetState()
	if w := x.GetWriters(); w[0].GetNodeName() != "rack7" || w[1].GetNodeName() != "" || x.GetMove().GetNodeName() != "rack7" {
		t.Errorf("described as %v", x)
	}
	if stored.GetState().GetWriters()[0].GetNodeName() != "" {
		t.Error("the stored record was changed")
	}
}
