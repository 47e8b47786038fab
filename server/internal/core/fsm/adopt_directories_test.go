package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// adoptDeleting upgrades a node whose directory is being deleted, and adopts that directory.
func (s *scripted) adoptDeleting(id string) {
	node := proto.CloneOf(s.store.View().Node(id))
	node.FeatureLevel = volumerules.DirectoryLevel
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: volumerules.DirectoryLevel}}
	})
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: node}}
	})
	for _, change := range []*berthv1.VolumeChanged{{Action: berthv1.VolumeChanged_delete, Intent: &berthv1.VolumeIntent{}}, {AdoptedId: "id"}} {
		change.Namespace, change.Name, change.NodeId = "default", "data", id
		s.mustApply(func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_VolumeChanged{VolumeChanged: change} })
	}
}

func TestLosingCopyIsNotAdopted(t *testing.T) {
	s := newScripted(t)
	s.enableVolumes()
	s.reportVolume("n0", true)
	s.reportVolume("n1", true)
	s.adoptDeleting("n1")
	s.wantVolumes("n0 ready, n1 conflict")
}

func TestAdoptionFinishesADeletion(t *testing.T) {
	s := newScripted(t)
	s.enableVolumes()
	s.reportVolume("n0", true)
	s.adoptDeleting("n0")
	node := proto.CloneOf(s.store.View().Node("n0"))
	node.Volumes[0].Status, node.Volumes[0].State = berthv1.Volume_ready, &berthv1.VolumeState{Directory: true}
	s.mustApply(func(e *berthv1.LogEntry) { // the agent has yet to release the name
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: node}}
	})
	view := s.store.View()
	if s.wantVolumes("n0 ready"); !volumerules.Deleted(volumerules.Find(view, "default", "data~id")) || view.Node("n0").Volume("default", "data").GetStatus() != berthv1.Volume_conflict {
		t.Errorf("the node has %v", view.Node("n0").GetVolumes())
	}
}
