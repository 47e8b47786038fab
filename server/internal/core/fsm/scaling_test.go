package fsm

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func TestGroupScaled(t *testing.T) {
	store := state.New()
	machine := New(store, func(err error) { t.Error(err) })
	apply := func(set func(*berthv1.LogEntry)) error {
		data, _ := Encode(NewEntry(time.Unix(1, 0), set))
		return machine.Apply(&raft.Log{Index: store.Revision() + 1, Data: data}).(Result).Err
	}
	job := func() *berthv1.Job { return store.View().Job("default", "web") }
	register := func(highest, want uint32) {
		t.Helper()
		next := &berthv1.Job{Namespace: "default", Name: "web", Version: job().GetVersion() + 1, Groups: []*berthv1.Group{
			{Name: "g", Count: new(uint32(2)), Scaling: &berthv1.Scaling{Max: highest, Targets: []*berthv1.ScalingTarget{{Metric: "cpu"}}}},
			{Name: "fixed", Count: new(uint32(0))},
		}}
		err := apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{Job: next}}
		})
		if g := job().GetGroups()[0]; err != nil || g.GetCount() != want || g.StandbyCount != nil {
			t.Fatalf("the new version has %v, want count %d; error: %v", g, want, err)
		}
	}
	scale := func(revision uint64, group string, from, to uint32, standby *uint32) error {
		return apply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_GroupScaled{GroupScaled: &berthv1.GroupScaled{SpecRevision: revision, Event: &berthv1.ScalingEvent{
				Namespace: "default", Job: "web", Group: group, Previous: from, Count: to, StandbyCount: standby,
			}}}
		})
	}
	apply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_ClusterCreated{ClusterCreated: &berthv1.ClusterCreated{ClusterId: "c"}}
	})
	register(9, 2)
	revision := job().GetSpecRevision()
	for i, refused := range []bool{
		problem.Is(scale(revision+1, "g", 2, 3, nil), problem.Conflict), problem.Is(scale(revision, "g", 1, 3, nil), problem.Conflict),
		problem.Is(scale(revision, "g", 2, 10, nil), problem.Invalid), problem.Is(scale(revision, "fixed", 0, 0, nil), problem.Invalid),
		problem.Is(scale(revision, "none", 0, 0, nil), problem.Invalid),
	} {
		if !refused || job().GetModifyRevision() != revision {
			t.Errorf("entry %d was not refused", i)
		}
	}
	if err := scale(revision, "g", 2, 8, nil); err != nil || job().GetSpecRevision() != revision || len(store.View().JobVersions("default", "web")) != 1 {
		t.Fatalf("job: %v; error: %v", job(), err)
	}
	register(9, 8) // proposed with the count from before the scaling
	register(5, 5)
	if err := scale(job().GetSpecRevision(), "g", 5, 0, new(uint32(1))); err != nil || job().GetGroups()[0].DesiredStandby() != 1 {
		t.Fatalf("job: %v; error: %v", job(), err)
	}
	register(5, 1) // an idle group tries the new version
}
