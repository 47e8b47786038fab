package workload

import (
	"context"

	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkBackupSchedule refuses a workload_defaults or a project_template whose schedule would make every
// workload invalid.
func checkBackupSchedule(_ context.Context, _ *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
	schedule := set.GetSpec().GetFields()["backup"].GetStructValue().GetFields()["schedule"].GetStringValue()
	if err := cron.Check(schedule); schedule != "" && err != nil {
		return problem.New(problem.Invalid, "backup.schedule", "invalid schedule %.80q: %w", schedule, err).WithRemedy(`use a cron expression such as "0 2 * * *"`)
	}
	return nil
}
