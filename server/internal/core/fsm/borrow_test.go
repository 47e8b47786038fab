package fsm

import (
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A borrower is limited by its own quota plus the idle quota of other namespaces.
func TestBorrowingIsLimited(t *testing.T) {
	s := newScripted(t)
	for _, name := range []string{"default", "lender"} {
		s.apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_NamespaceSet{NamespaceSet: &berthv1.Namespace{Name: name, Quota: &berthv1.Quota{Allocs: 1}, Borrow: name == "default"}}
		})
	}
	for i := range 3 {
		if err := s.place(allocID(i), "j0", "n0", &berthv1.Assignment{}); (err == nil) != (i < 2) || err != nil && !problem.Is(err, problem.Exhausted) {
			t.Errorf("allocation %d: %v", i, err)
		}
	}
}
