package slurm

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/workload/runas"
	"github.com/berthd/berth/server/internal/workload/slurm/record"
)

// caller describes the sender of a request about a job.
type caller struct {
	// owner is set for the job's user, and for every caller if the job was submitted without access control.
	owner bool
	// admin is set for a caller who may control the jobs of other users.
	admin bool
}

func callerOf(ctx context.Context, job *berthv1.Job) caller {
	id := job.GetUnixUser().GetUserId()
	return caller{owner: id == "" || id == rpc.UserOf(ctx).GetId(), admin: runas.ControlsOthers(ctx, job.GetNamespace())}
}

// setHold holds or releases a job. An administrator's hold replaces the user's, and the user cannot change it.
func setHold(job *berthv1.Job, hold bool, by caller) error {
	switch {
	case by.admin || !record.HeldByAdmin(job):
		job.Held, job.Slurm.Options.Hold = hold, hold && by.owner
	case !hold:
		return problem.New(problem.Denied, "", "job %d is held by an administrator", job.GetSlurm().GetId()).WithRemedy("ask an administrator to release it")
	}
	return nil
}
