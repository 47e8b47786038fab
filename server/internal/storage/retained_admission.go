package storage

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// checkRetainedDisks refuses more persistent disks if the namespace's retained disks use the quota that
// they need. The scheduler counts only running work, so that no instance waits for its own retained disks.
func checkRetainedDisks(_ context.Context, s *feature.Submission) error {
	view, job, namespace := s.View, s.Job, s.Job.GetNamespace()
	quota, wanted := projectpolicy.Of(view, namespace).Quota().GetDiskMib(), keptDiskMiB(job)
	if wanted <= keptDiskMiB(s.Stored()) {
		return nil
	}
	if err := volumerules.CheckInstanceBinLimit(view, namespace); err != nil || quota == 0 {
		return err
	}
	var retained uint64
	for d := range volumerules.Retained(view, namespace) {
		if d.GetJob() != job.GetName() || d.GetDisk() != "" { // the job may take over its instances' disks
			retained += d.GetBytes() >> 20
		}
	}
	if retained == 0 {
		return nil
	}
	// A job that exceeds the quota anyway waits in the scheduler, which explains that.
	if running := grantedToOthers(view, job); running+wanted > quota || running+wanted+retained <= quota {
		return nil
	}
	return problem.New(problem.Exhausted, "namespace", "retained disks use %d MiB of the disk quota of namespace %q (%d MiB), which leaves too little for the job's %d MiB", retained, namespace, quota, wanted).
		WithRemedy("delete disks that %s shows, or ask an operator to raise the quota", problem.Command("berth recycle list"))
}

// keptDiskMiB returns the disk space of the instances that keep their disks. job may be nil.
func keptDiskMiB(job *berthv1.Job) (mib uint64) {
	for _, g := range job.GetGroups() {
		if !job.GetStopped() && job.KeepsLocalDisks(g.GetName()) {
			mib += uint64(scheduler.GroupSize(job, g)) * max(g.GetDiskMib(), 1) // a group need not declare its space
		}
	}
	return mib
}

// grantedToOthers returns the disk space of the other jobs in a job's namespace.
func grantedToOthers(view *state.View, job *berthv1.Job) (mib uint64) {
	for other := range view.Jobs(job.GetNamespace(), "") {
		for a := range view.AllocRowsByJob(other.GetNamespace(), other.GetName()) {
			if other.GetName() != job.GetName() && a.HoldsGrant() {
				mib += a.Assignment().GetDiskMib()
			}
		}
	}
	return mib
}
