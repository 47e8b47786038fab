package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOperatorPlaceIsKept(t *testing.T) {
	s := newScripted(t)
	set := func(place *berthv1.NodePlace) {
		s.apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodePlacesSet{NodePlacesSet: &berthv1.NodePlacesSet{Places: map[string]*berthv1.NodePlace{"n0": place, "gone": place}}}
		})
	}
	register := func(id string) {
		s.apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{
				Id: id, Name: id, OperatorPlace: &berthv1.NodePlace{Switch: "from-the-agent"}}}}
		})
	}
	check := func(id string, want *berthv1.NodePlace) {
		t.Helper()
		if got := s.store.View().Node(id).GetOperatorPlace(); !proto.Equal(got, want) {
			t.Errorf("the place of %s is %v, want %v", id, got, want)
		}
	}
	leaf := &berthv1.NodePlace{Switch: "leaf1", Spine: "spine1"}
	revision := s.store.View().Node("n0").GetModifyRevision()
	set(leaf)
	check("n0", leaf)
	if view := s.store.View(); view.Node("n0").GetModifyRevision() <= revision || view.Node("gone") != nil {
		t.Error("the entry must modify n0 and create no node")
	}
	register("n0")
	check("n0", leaf)
	register("new")
	check("new", nil)
	set(&berthv1.NodePlace{})
	check("n0", nil)
}
