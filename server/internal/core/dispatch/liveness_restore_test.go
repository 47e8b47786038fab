package dispatch

import (
	"slices"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestUnconfirmedNodeTimesOutOnlyAfterItsConfirmation(t *testing.T) {
	const ttl, grace = 4 * time.Second, 6 * time.Second
	start, store, l := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), state.New(), newLiveness()
	expire := func(after time.Duration, unconfirmed bool, want ...string) {
		t.Helper()
		store.Update(store.Revision()+1, start, func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "n1", Status: berthv1.Node_ready})
			tx.PutNodeCertificate(&berthv1.NodeCertificate{NodeId: "n1", Unconfirmed: unconfirmed})
		})
		if got := l.expired(store.View(), start.Add(after), ttl, start, Timing{Grace: grace}); !slices.Equal(got, want) {
			t.Errorf("after %v: expired %v", after, got)
		}
	}
	expire(time.Hour, true)
	expire(time.Hour+grace+ttl, false)
	expire(time.Hour+grace+ttl+time.Second, false, "n1")
}
