package fsm

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestUnfinishedSlurmJobKeepsItsSubmitTime(t *testing.T) {
	s := newScripted(t)
	// renews registers a job's next version, and reports whether that changed its submit time.
	renews := func(name string, slurm *berthv1.SlurmJob) bool {
		stored := s.store.View().Job("default", name)
		s.mustApply(func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_JobRegistered{JobRegistered: &berthv1.JobRegistered{
				Job: &berthv1.Job{Name: name, Namespace: "default", Version: stored.GetVersion() + 1, Slurm: slurm}}}
		})
		return s.store.View().Job("default", name).GetSubmitTime().AsTime().After(stored.GetSubmitTime().AsTime())
	}
	slurm := &berthv1.SlurmJob{Id: 1}
	renews("slurm-1", slurm)
	if !renews("slurm-1", slurm) {
		t.Error("an entry below the feature level must replay as before")
	}
	s.raiseLevel(slurmUpdateLevel)
	if renews("slurm-1", slurm) || !renews("j0", nil) {
		t.Error("only the Slurm job must keep its submit time")
	}
	s.mustApply(func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_JobStopped{JobStopped: &berthv1.JobStopped{Namespace: "default", Job: "slurm-1"}}
	})
	if !renews("slurm-1", slurm) {
		t.Error("a stopped job that starts again must get a new submit time")
	}
}
