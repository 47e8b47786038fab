package gc

import (
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestPurge(t *testing.T) {
	const id = "00000000-0000-4000-8000-000000000001"
	for _, tc := range []struct {
		status berthv1.Alloc_Status
		node   string
		want   bool
	}{
		{berthv1.Alloc_complete, "n1", true},
		{berthv1.Alloc_running, "n1", false},
		{berthv1.Alloc_lost, "n1", false},
		{berthv1.Alloc_lost, "removed", true},
	} {
		s := state.New()
		s.Update(1, now, func(tx *state.Tx) {
			tx.PutNode(&berthv1.Node{Id: "n1", Name: "n1"})
			tx.PutJob(&berthv1.Job{Namespace: "default", Name: "web", Version: 1, Stopped: true, Purge: true})
			tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: "default", Job: "web", JobVersion: 1, NodeId: tc.node, Status: tc.status})
		})
		g, ok := Purge(s.View(), "default", "web", now)
		if ok != tc.want || ok && (!slices.Equal(g.Allocs, []string{id}) || len(g.Jobs) != 1 || g.Jobs[0].GetJob() != "web") {
			t.Errorf("%v allocation on node %s: got %v, %t; want %t", tc.status, tc.node, g, ok, tc.want)
		}
	}
}
