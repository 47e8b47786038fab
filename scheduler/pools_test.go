package scheduler

import (
	"slices"
	"testing"
)

func TestBlockedVolumeExplainsEveryNode(t *testing.T) {
	w, o := gpuNodes(t), parseOptions([]string{"count=1"})
	ask := askOf(t, jobOf(t, "job", o), o)
	ask.Group.checks.bound = []*BoundVolume{{Blocked: "volume data is being fenced", Remedy: "wait"}}
	ask.Group.checks.computeKey()
	placed, unplaced := Place(w.f, []*Ask{ask})
	if len(placed) != 0 || len(unplaced) != 1 {
		t.Fatalf("placed %v, left %v", placed, unplaced)
	}
	e := unplaced[0].Explanation
	if failed := e.GetFailed(); e.GetNodes() != 2 || len(failed) != 1 || failed[0].GetNodes() != 2 ||
		failed[0].GetDetail() != "volume data is being fenced" || !slices.Equal(e.GetRemedies(), []string{"wait"}) {
		t.Errorf("got %v", e)
	}
}
