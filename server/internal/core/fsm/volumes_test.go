package fsm

import (
	"bytes"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (s *scripted) changeVolume(node string, action berthv1.VolumeChanged_Action) error {
	return s.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_VolumeChanged{VolumeChanged: &berthv1.VolumeChanged{Action: action, Namespace: "default", Name: "data", NodeId: node}}
	}).Err
}

func (s *scripted) reportVolume(id string, present bool) {
	node := proto.CloneOf(s.store.View().Node(id))
	if node.Volumes = nil; present {
		node.Volumes = []*berthv1.Volume{{Namespace: "default", Name: "data", Type: berthv1.VolumeNamed, Path: "/data"}}
	}
	s.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: node}}
	})
}

func (s *scripted) wantVolumes(want string) {
	s.t.Helper()
	var got []string
	for v := range s.store.View().Volumes("") {
		got = append(got, v.GetNodeId()+" "+v.GetStatus().String())
	}
	if strings.Join(got, ", ") != want {
		s.t.Fatalf("volumes: %q, want %q", got, want)
	}
}

func (s *scripted) enableVolumes() {
	s.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: volumeLevel}}
	})
}

func TestVolumesWaitForTheFeatureLevel(t *testing.T) {
	s := newScripted(t)
	s.reportVolume("n0", true)
	s.wantVolumes("")
	s.enableVolumes()
	s.wantVolumes("n0 ready")
}

func TestVolumeLifecycle(t *testing.T) {
	s := newScripted(t)
	s.enableVolumes()
	writer := &berthv1.Assignment{Volumes: []*berthv1.VolumeGrant{{Namespace: "default", Name: "data", Access: berthv1.AccessSingleWriter}}}
	refused := func(kind problem.Kind, err error) {
		t.Helper()
		if !problem.Is(err, kind) {
			t.Fatalf("got %v, want an error of kind %v", err, kind)
		}
	}
	s.changeVolume("n0", berthv1.VolumeChanged_create)
	s.wantVolumes("n0 creating")
	refused(problem.Exists, s.changeVolume("n1", berthv1.VolumeChanged_create))
	refused(problem.Conflict, s.place(allocID(0), "j0", "n0", writer))
	s.reportVolume("n0", true)
	s.changeVolume("n0", berthv1.VolumeChanged_delete)
	s.reportVolume("n0", true)
	refused(problem.Conflict, s.place(allocID(0), "j0", "n0", writer))
	s.changeVolume("n0", berthv1.VolumeChanged_abort)
	if err := s.place(allocID(0), "j0", "n0", writer); err != nil {
		t.Fatal(err)
	}

	hash := s.store.View().Hash()
	if err := s.f.Restore(io.NopCloser(bytes.NewReader(snapshotOf(t, s.store)))); err != nil || !bytes.Equal(hash, s.store.View().Hash()) {
		t.Fatalf("the restored state differs: %v", err)
	}
	refused(problem.Conflict, s.place(allocID(1), "j0", "n0", writer))
	refused(problem.Conflict, s.changeVolume("n0", berthv1.VolumeChanged_delete))
	refused(problem.Conflict, s.changeVolume("n0", berthv1.VolumeChanged_detach))

	// A second copy never takes over the name, even if the first is missing.
	s.reportVolume("n0", false)
	s.reportVolume("n1", true)
	s.wantVolumes("n0 unavailable, n1 conflict")
	refused(problem.Conflict, s.place(allocID(1), "j0", "n1", writer))
	s.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_AllocsReported{AllocsReported: &berthv1.AllocsReported{
			Updates: []*berthv1.AllocStatusUpdate{{AllocId: allocID(0), Status: berthv1.Alloc_complete}}}}
	})
	s.changeVolume("n0", berthv1.VolumeChanged_delete)
	s.wantVolumes("n1 conflict")
	s.changeVolume("n1", berthv1.VolumeChanged_create)
	s.wantVolumes("n1 ready")
}

// In any order of commands and reports, every reported volume is listed and at most one node serves a name.
func TestVolumeNameHasOneNode(t *testing.T) {
	s, random := newScripted(t), rand.New(rand.NewPCG(1, 2))
	s.enableVolumes()
	for step := range 3000 {
		node := []string{"n0", "n1"}[random.IntN(2)]
		if n := random.IntN(6); n < 4 {
			s.changeVolume(node, berthv1.VolumeChanged_Action(n))
		} else {
			s.reportVolume(node, n == 4)
		}
		view, ready := s.store.View(), 0
		for node := range view.Nodes("") {
			reported, stored := node.Volume("default", "data"), view.Volume("default", "data", node.GetId())
			if reported != nil && (stored == nil || stored.GetStatus() != reported.GetStatus()) {
				t.Fatalf("step %d: the node has %v, the table %v", step, reported, stored)
			}
			if stored != nil && stored.GetStatus() == berthv1.Volume_ready {
				if ready++; ready > 1 || reported == nil {
					t.Fatalf("step %d: %v must not be ready", step, stored)
				}
			}
		}
	}
}

// After a snapshot restore, nodes report the directories of a later namespace with the same name.
func TestVolumeOfAnotherNamespaceIsNotAdmitted(t *testing.T) {
	s := newScripted(t)
	s.enableOwnership()
	own := s.applyNamespace("red")
	report := func(owner, want string, unowned bool) {
		t.Helper()
		node := proto.CloneOf(s.store.View().Node("n0"))
		node.Volumes = []*berthv1.Volume{{Namespace: "red", NamespaceId: owner, Name: "data", Type: berthv1.VolumeNamed, Path: "/data"}}
		s.mustApply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: node}}
		})
		if s.wantVolumes("n0 " + want); s.store.View().Volume("red", "data", "n0").GetUnowned() != unowned {
			t.Fatalf("unowned is not %t", unowned)
		}
	}
	change := func(action berthv1.VolumeChanged_Action, adopt bool) {
		s.mustApply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_VolumeChanged{VolumeChanged: &berthv1.VolumeChanged{
				Action: action, Namespace: "red", Name: "data", NodeId: "n0", Intent: &berthv1.VolumeIntent{Adopt: adopt},
			}}
		})
	}
	report("", "ready", false) // from a release
	report("successor", "conflict", true)
	change(berthv1.VolumeChanged_create, false)
	report("successor", "conflict", true)
	change(berthv1.VolumeChanged_create, true)
	report("successor", "creating", false)
	change(berthv1.VolumeChanged_abort, false) // also drops the record
	report("successor", "conflict", true)
	change(berthv1.VolumeChanged_create, true)
	report(own, "ready", false)
}
