package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A plan that was made while a node was down can commit after the node has reconnected. Without a
// complete set, the agent would never correct the status.
func TestUnknownAllocationIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		c := w.dial("s2", testNode("n1"))
		c.assignments()
		w.place("n1", 1)
		c.assignments()
		w.propose(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: []*berthv1.AllocChange{{AllocId: allocID(1), Status: berthv1.Alloc_unknown.Enum()}}}}
		})
		if as := c.assignments(); !as.GetComplete() || as.GetAllocs()[0].GetStatus() != berthv1.Alloc_unknown {
			t.Errorf("assignments: %v", as)
		}
	})
}

func TestMassOutageIsOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		for _, id := range []string{"n1", "n2", "n3"} { // their last heartbeats span several sweeps
			w.dial("s1", testNode(id)).assignments()
			time.Sleep(600 * time.Millisecond)
		}
		time.Sleep(6 * time.Second)
		view := w.store.View()
		for n := range view.Nodes("") {
			if n.GetStatus() != berthv1.Node_down || n.GetModifyRevision() != view.Revision() {
				t.Errorf("%s is %s since revision %d of %d", n.GetId(), n.GetStatus(), n.GetModifyRevision(), view.Revision())
			}
		}
	})
}

func TestPanicClosesOneSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		c := w.dial("s1", testNode("n1"))
		c.assignments()
		w.dial("s1", testNode("n2")).assignments()
		servers["s1"].session("n1").guard(func() { panic("a defect") })
		if _, err := c.stream.Recv(); !problem.Is(err, problem.Internal) {
			t.Errorf("error: %v", err)
		}
		synctest.Wait()
		if n := servers["s1"].Sessions(); n != 1 {
			t.Errorf("%d sessions remain, want 1", n)
		}
	})
}
