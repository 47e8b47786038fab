package rpc

import (
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestReplacementHasTheNameOfALostNode(t *testing.T) {
	for _, c := range []struct {
		old        berthv1.Node_Status
		live, down string
	}{{berthv1.Node_down, "new", "old"}, {berthv1.Node_ready, "", ""}} {
		store := state.New()
		store.Update(1, time.Now(), func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "old", Name: "n1", Status: c.old})
			tx.PutNode(&berthv1.Node{Id: "new", Name: "n1", Status: berthv1.Node_ready})
		})
		live, _ := FindNode(store.View(), "n1")
		down, _ := FindDownNode(store.View(), "n1")
		if live.GetId() != c.live || down.GetId() != c.down {
			t.Errorf("the old node is %s: found %q, and %q to remove", c.old, live.GetId(), down.GetId())
		}
	}
}
