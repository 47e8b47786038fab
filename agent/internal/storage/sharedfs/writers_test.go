package sharedfs

import (
	"context"
	"testing"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/lease"
)

// A node that returns during a fence, or after an interrupted one, must not wait for that fence's lease.
func TestOwnLeaseWaitsOnlyForWriters(t *testing.T) {
	b := &Backend{pool: storage.Pool{NodeID: "n1"}}
	for holder, waits := range map[lease.Holder]bool{b.contender(lease.MaxTerm): false, {ID: "n2", Term: lease.MaxTerm}: true} {
		dir := t.TempDir()
		if _, err := lease.Take(t.Context(), dir, holder, "", nil); err != nil {
			t.Fatal(err)
		}
		cancelled, cancel := context.WithCancel(t.Context()) // only a wait notices it
		cancel()
		if err := b.takeOwn(cancelled, dir, lease.MinTerm); (err != nil) != waits {
			t.Errorf("taking the lease from %s: %v", holder.ID, err)
		}
	}
}
