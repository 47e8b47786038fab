package api

import (
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// checkProtected refuses a version of a protected job that would permanently remove instances.
func checkProtected(job, stored *berthv1.Job) error {
	refuse := func(field, format string, args ...any) error {
		return problem.New(problem.Denied, field, format, args...).
			WithRemedy("remove %s from the job spec to allow this", problem.Attribute("protected", true))
	}
	for _, old := range stored.GetGroups() {
		g := job.GroupNamed(old.GetName())
		switch {
		case g == nil:
			return refuse("job.groups", "job %q is protected: its group %q cannot be removed", job.GetName(), old.GetName())
		case g.DeclaredCount() < old.DeclaredCount():
			return refuse("job.groups["+g.GetName()+"].count", "job %q is protected: group %q has %d instances, and cannot be scaled down to %d",
				job.GetName(), g.GetName(), old.DeclaredCount(), g.DeclaredCount())
		}
	}
	return nil
}

// inheritedDiskWarnings warns that a resubmitted job inherits the disks of the purged job with the
// same name.
func inheritedDiskWarnings(view *state.View, stored *berthv1.Job) []string {
	if !stored.GetPurge() {
		return nil
	}
	if until, _ := view.DisksUntil(stored); until.After(time.Now()) {
		return []string{"the job reuses the disks that " + stored.GetName() + " left when it was purged; to start with empty disks, delete them first with berth recycle delete"}
	}
	return nil
}
