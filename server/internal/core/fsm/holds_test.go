package fsm

import (
	"testing"

	"github.com/google/uuid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A cordoned node accepts only the jobs of the maintenance that holds it, in both forms of placement.
func TestHeldNodeAcceptsOnlyItsMaintenance(t *testing.T) {
	s := newScripted(t)
	for name, owner := range map[string]string{"own": "maintenance/a", "other": "maintenance/b"} {
		s.apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{Name: name, Namespace: "default", Version: 1, Owner: owner}}}
		})
	}
	s.apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodesChanged{NodesChanged: &berthv1.NodesChanged{
			NodeIds: []string{"n0"}, Hold: &berthv1.HoldChange{Owner: "maintenance/a", Action: berthv1.HoldChange_acquire, Cordon: true},
		}}
	})
	for _, job := range []string{"own", "other", "j0"} { // the first one fills the cache of nodes
		alloc := func() []*berthv1.Alloc {
			return []*berthv1.Alloc{{Id: uuid.NewString(), Namespace: "default", Job: job, JobVersion: 1, Group: "g", NodeId: "n0", Assignment: &berthv1.Assignment{DiskMib: 1}}}
		}
		for form, plan := range map[string]*berthv1.Plan{"messages": {Placements: alloc()}, "rows": {Rows: newSource(1, s.store).asRows(alloc())}} {
			r := s.apply(func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_Plan{Plan: plan} })
			if r.Err != nil || (len(r.Refused) == 0) != (job == "own") {
				t.Errorf("job %s as %s: error %v, refused %v", job, form, r.Err, r.Refused)
			}
		}
	}
}
