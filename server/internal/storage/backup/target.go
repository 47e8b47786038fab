package backup

import (
	"context"

	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// AdmitTarget refuses a backup target with a reserved name or an invalid verification schedule.
func AdmitTarget(view *state.View, r *berthv1.Resource, _ []*berthv1.ResourceRef) error {
	if r.GetName() == storagekind.ProjectTarget && view.Resource(r.Ref()) == nil {
		return problem.New(problem.Invalid, "name", "the name %q stands for the target of each project's policy", r.GetName()).WithRemedy("choose another name")
	}
	schedule := storagekind.BackupTarget.Spec(r).GetVerify()
	if schedule == "" || schedule == "never" {
		return nil
	}
	if err := cron.Check(schedule); err != nil {
		return problem.New(problem.Invalid, "spec.verify", "invalid schedule %.80q: %w", schedule, err).WithRemedy(`use a cron expression such as "0 3 * * 0", or "never"`)
	}
	return nil
}

func (a *Service) warnAboutTarget(_ context.Context, w *feature.Write) error {
	a.cluster.Announce(w)
	if text := volumerules.SharedDisksWarning(w.View, w.Next); text != "" {
		w.Warn("%s", text)
	}
	return nil
}
