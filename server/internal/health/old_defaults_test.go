package health

import (
	"fmt"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestOldDefaults(t *testing.T) {
	store, allocs := state.New(), 0
	store.Update(1, epoch, func(tx *state.Tx) {
		put := func(job *berthv1.Job, safe bool, statuses ...berthv1.Alloc_Status) {
			job.Namespace, job.Groups = "shop", []*berthv1.Group{{Name: "g", EnforceDisk: safe}}
			tx.PutJob(job)
			for _, status := range statuses {
				allocs++
				id := fmt.Sprintf("00000000-0000-4000-8000-%012d", allocs)
				tx.PutAlloc(&berthv1.Alloc{Id: id, Namespace: "shop", Job: job.GetName(), JobVersion: job.GetVersion(), Group: "g", NodeId: "n", Status: status})
			}
		}
		put(&berthv1.Job{Name: "old"}, false, berthv1.Alloc_running, berthv1.Alloc_running, berthv1.Alloc_complete)
		put(&berthv1.Job{Name: "safe"}, true, berthv1.Alloc_running)
		put(&berthv1.Job{Name: "finished"}, false, berthv1.Alloc_complete)
		put(&berthv1.Job{Name: "rolling", Version: 1}, false, berthv1.Alloc_running)
		put(&berthv1.Job{Name: "rolling", Version: 2}, true, berthv1.Alloc_running)
		put(&berthv1.Job{Name: "nightly", Schedule: &berthv1.Schedule{}}, false)
		put(&berthv1.Job{Name: "paused", Schedule: &berthv1.Schedule{}, Stopped: true}, false)
		put(&berthv1.Job{Name: "vm-db", Owner: "vm/db"}, false, berthv1.Alloc_running)
	})
	find := func(r *feature.Report) {
		for _, g := range r.LiveGroups() {
			if !g.Group.GetEnforceDisk() {
				r.Add(g.Problem("disk", fmt.Sprint("has ", len(slices.Collect(g.Allocs()))), "", "fix it"))
			}
		}
	}
	source := feature.HealthSource{OldDefaults: []func(*feature.Report){find}}
	var listed []string
	for _, p := range OldDefaults([]feature.Feature{{Health: source}}, store.View(), epoch) {
		listed = append(listed, p.GetSummary())
	}
	if want := []string{"job shop/nightly has 0", "job shop/old has 2", "job shop/rolling has 1", "vm shop/db has 1"}; !slices.Equal(listed, want) {
		t.Errorf("the upgrade check lists %q, want %q", listed, want)
	}
	r := &feature.Report{View: store.View(), Now: epoch}
	for _, find := range (&service{sources: []feature.HealthSource{source}}).finders() {
		find(t.Context(), r)
	}
	if len(r.Problems) != len(listed) {
		t.Errorf("health has %v, want %q", r.Problems, listed)
	}
}
