package fsm

import (
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A job and its placements in one entry are applied atomically.
func TestJobIsPlacedByTheEntryThatRegistersIt(t *testing.T) {
	f, store := newTestFSM(t)
	index := uint64(0)
	apply := func(set func(*berthv1.LogEntry)) Result {
		index++
		return f.apply(index, encode(NewEntry(epoch, set)))
	}
	apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}
	})
	apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_NodeRegistered{NodeRegistered: &berthv1.NodeRegistered{Node: &berthv1.Node{Id: "n", Name: "n", Hardware: &berthv1.Hardware{DiskMib: 10}}}}
	})
	register := func(eval, alloc string) Result {
		return apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{
				Job: &berthv1.Job{Name: "j", Namespace: "default", Version: 1},
				Plan: &berthv1.Plan{
					Placements:  []*berthv1.Alloc{{Id: alloc, Namespace: "default", Job: "j", JobVersion: 1, NodeId: "n", Assignment: &berthv1.Assignment{DiskMib: 4}}},
					Evaluations: []*berthv1.Evaluation{{Id: eval, Namespace: "default", Job: "j", Status: berthv1.Evaluation_complete}},
					Jobs:        []*berthv1.JobStatusChange{{Namespace: "default", Job: "j", Status: berthv1.Job_running}},
				},
			}}
		})
	}
	first, second := "00000000-0000-4000-8000-000000000001", "00000000-0000-4000-8000-000000000002"
	if r := register("e1", first); r.Err != nil || len(r.Refused) > 0 {
		t.Fatalf("%+v", r)
	}
	view := store.View()
	if a, job := view.Alloc(first), view.Job("default", "j"); a.GetCreateRevision() != index || job.GetSpecRevision() != index || job.GetStatus() != berthv1.Job_running {
		t.Errorf("%v of %v", a, job)
	}
	if r := register("e2", second); !problem.Is(r.Err, problem.Conflict) {
		t.Errorf("registered twice: %+v", r)
	}
	if view = store.View(); view.Alloc(second) != nil || view.Evaluation("e2") != nil {
		t.Error("a job was refused, but part of its plan was written")
	}
	if free := f.grants.nodes["n"].FreeDisk(); free != 6 {
		t.Errorf("%d MiB are free", free)
	}
}

// A decision about a stopped job does not apply if the job has since been resubmitted.
func TestResubmittedJobIsKept(t *testing.T) {
	f, store := newTestFSM(t)
	index := uint64(0)
	apply := func(set func(*berthv1.LogEntry)) {
		t.Helper()
		index++
		if r := f.apply(index, encode(NewEntry(epoch, set))); r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	register := func(version uint64) {
		apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: &berthv1.Job{Name: "j", Namespace: "default", Version: version}}}
		})
	}
	over := func(revision uint64) {
		apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Jobs: []*berthv1.JobStatusChange{
				{Namespace: "default", Job: "j", Status: berthv1.Job_dead, Reason: "the job is stopped", SpecRevision: revision}}}}
		})
		apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_Collected{Collected: &berthv1.Collected{Jobs: []*berthv1.JobRef{{Namespace: "default", Job: "j", SpecRevision: revision}}}}
		})
	}
	apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}
	})
	register(1)
	apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{Namespace: "default", Job: "j", Purge: true}}
	})
	stopped := store.View().Job("default", "j").GetSpecRevision()
	register(2)
	over(stopped)
	job := store.View().Job("default", "j")
	if job == nil || job.GetStatus() == berthv1.Job_dead {
		t.Fatalf("the new version was deleted or is dead: %v", job)
	}
	over(job.GetSpecRevision())
	if store.View().Job("default", "j") != nil {
		t.Error("the job is still there")
	}
}
