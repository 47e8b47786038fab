package api

import (
	"testing"
	"testing/synctest"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestVolumeNamesTheNodesOfWritersAndMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.write(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{
				Id: "id", Name: "rack7", Hardware: &berthv1.Hardware{Cells: []*berthv1.Cell{{Cores: []string{"0"}, MemoryMib: 1024}}},
			}}}
		})
		stored := &berthv1.Volume{Spec: &berthv1.VolumeSpec{}, State: &berthv1.VolumeState{
			Writers: []*berthv1.VolumeWriter{{NodeId: "id"}, {NodeId: "removed"}}, Move: &berthv1.VolumeCopy{NodeId: "id"},
		}}
		x := describeVolume(c.members[0].store.View(), stored).GetState()
		if w := x.GetWriters(); w[0].GetNodeName() != "rack7" || w[1].GetNodeName() != "" || x.GetMove().GetNodeName() != "rack7" {
			t.Errorf("described as %v", x)
		}
		if stored.GetState().GetWriters()[0].GetNodeName() != "" {
			t.Error("the stored record was changed")
		}
	})
}
