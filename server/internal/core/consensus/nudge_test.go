package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
)

// Concurrent nudges to different followers must not trigger each other. Each follower is notified
// of an entry once.
func TestNudgesEnd(t *testing.T) {
	n := &nudgeTracker{sent: map[raft.ServerID]*position{}, inFlight: map[raft.ServerID]bool{}}
	sent := 0
	round := func(newest *position) (begun []raft.ServerID) {
		for _, id := range []raft.ServerID{"a", "b"} {
			if n.begin(id, newest) {
				begun = append(begun, id)
			}
		}
		sent += len(begun)
		return begun
	}
	first, second := &position{index: 7, term: 1}, &position{index: 8, term: 1}
	begun := round(first)
	round(first)  // both nudges are in flight
	round(second) // another entry is committed meanwhile
	for i := 0; len(begun) > 0; i++ {
		if i == 10 {
			t.Fatal("the nudges never stop")
		}
		n.end(begun[0])
		begun = append(begun[1:], round(second)...)
	}
	if sent != 4 {
		t.Errorf("%d messages for two entries and two followers", sent)
	}
}
