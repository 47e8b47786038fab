package project

import (
	"context"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// Feature declares the loop and the checks of projects' policies.
func Feature(h *feature.Host) feature.Feature {
	return feature.Feature{
		Health: feature.HealthSource{OldDefaults: []func(*feature.Report){findMissingLimits}},
		Loops:  map[string]func(context.Context){"default-quotas": func(ctx context.Context) { projectpolicy.ShareController(h.Leader()).Run(ctx) }},
		Kinds: map[string]feature.KindRules{
			securitykind.ProjectTemplate.Name:  {Authorize: checkBackupSchedule},
			workloadkind.WorkloadDefaults.Name: {Authorize: checkBackupSchedule},
		},
	}
}

// checkBackupSchedule refuses a workload_defaults or a project_template whose schedule would make every
// workload invalid.
func checkBackupSchedule(_ context.Context, _ *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
	schedule := set.GetSpec().GetFields()["backup"].GetStructValue().GetFields()["schedule"].GetStringValue()
	if err := cron.Check(schedule); schedule != "" && err != nil {
		return problem.New(problem.Invalid, "backup.schedule", "invalid schedule %.80q: %w", schedule, err).WithRemedy(`use a cron expression such as "0 2 * * *"`)
	}
	return nil
}
