package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestAnnouncedRestartExtendsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newWorld(t)
		announce := func(server string) {
			t.Helper()
			if _, err := berthv1.NewAgentServiceClient(w.conns[server]).AnnounceRestart(t.Context(), &berthv1.AnnounceRestartRequest{NodeId: "n1"}); err != nil {
				t.Fatal(err)
			}
		}
		after := func(d time.Duration, want berthv1.Node_Status) {
			t.Helper()
			time.Sleep(d)
			if got := w.store.View().Node("n1").GetStatus(); got != want {
				t.Fatalf("after %s, the node is %s, want %s", d, got, want)
			}
		}
		announce("s1") // an unknown node is ignored
		if n := w.store.NodeCount(); n != 0 {
			t.Fatalf("%d nodes, want none", n)
		}

		w.dial("s2", testNode("n1")).assignments()
		announce("s2")
		after(19*time.Second, berthv1.Node_initializing)
		w.dial("s1", testNode("n1")).assignments()
		after(0, berthv1.Node_ready)
		after(6*time.Second, berthv1.Node_down) // the extension ended with the registration

		announce("s1")
		after(0, berthv1.Node_down)

		w.dial("s1", testNode("n1")).assignments()
		announce("s1")
		after(19*time.Second, berthv1.Node_initializing)
		announce("s2") // a repeated announcement does not extend the timeout
		after(2*time.Second, berthv1.Node_down)
		if got, want := w.store.View().Node("n1").GetStatusReason(), "the agent stopped and did not restart within 20s"; got != want {
			t.Errorf("reason = %q, want %q", got, want)
		}
	})
}

// A new leader knows about the restart from the node's status.
func TestNewLeaderWaitsForRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, servers := newWorld(t)
		w.dial("s1", testNode("n1")).assignments()
		if _, err := servers["s1"].MarkRestarting(t.Context(), &berthv1.AnnounceRestartRequest{NodeId: "n1"}); err != nil {
			t.Fatal(err)
		}
		timing, elected := Timing{}.withDefaults(), time.Now()
		deadline := elected.Add(timing.Grace + timing.Restart)
		for at, want := range map[time.Time]int{deadline: 0, deadline.Add(1): 1} {
			if got := newLiveness().expired(w.store.View(), at, timing.TTL, elected, timing); len(got) != want {
				t.Errorf("%s after the election: expired = %v, want %d nodes", at.Sub(elected), got, want)
			}
		}
	})
}
