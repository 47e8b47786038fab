package fsm

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (s *scripted) mustApply(set func(*berthv1.LogEntry)) {
	s.t.Helper()
	if err := s.apply(set).Err; err != nil {
		s.t.Fatal(err)
	}
}

func (s *scripted) enableOwnership() {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_FeatureLevelRaised{FeatureLevelRaised: &berthv1.FeatureLevelRaised{Level: ownershipLevel}}
	})
}

// applyNamespace creates or updates a namespace, and returns its ID.
func (s *scripted) applyNamespace(name string) string {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{Name: name, Id: "chosen"}}
	})
	return s.store.View().NamespaceID(name)
}

func (s *scripted) dropNamespace(name string) {
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NamespaceDeleted{NamespaceDeleted: &berthv1.NamespaceDeleted{Name: name}}
	})
}

func TestNamespaceIDs(t *testing.T) {
	s := newScripted(t)
	s.applyNamespace("old")
	s.enableOwnership()
	if id := s.applyNamespace("old") + s.applyNamespace(DefaultNamespace); id != "" {
		t.Errorf("an existing namespace got the ID %q", id)
	}
	first := s.applyNamespace("shop")
	if updated := s.applyNamespace("shop"); first == "" || first == "chosen" || updated != first {
		t.Errorf("created with the ID %q, updated to %q", first, updated)
	}
	s.dropNamespace("shop")
	if second := s.applyNamespace("shop"); second == "" || second == first {
		t.Errorf("re-created with the ID %q after %q", second, first)
	}
}
