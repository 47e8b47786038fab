package timeshare

import (
	"context"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// Resolve checks the schedules of a time share, and the jobs that already exist.
func Resolve(_ context.Context, w *feature.Write) error {
	for _, side := range kind.Spec(w.Next).GetSides() {
		for _, p := range side.GetSchedules() {
			if _, err := cron.Parse([]string{p.GetCron()}, p.GetTimeZone()); err != nil {
				return resource.Invalid(workloadkind.SideField(side, "schedules"), "%.300s", err.Error()).
					WithRemedy(`use an expression such as "0 8 * * 1-5", and an IANA time zone such as "Europe/Berlin"`)
			}
		}
		for _, entry := range side.GetJobs() {
			job, groups := groupsOf(w.View, w.Next.GetNamespace(), entry)
			if len(groups) == 0 {
				w.Warn("%q does not exist yet; it takes part once it does", entry)
			}
			for _, g := range groups {
				if why := job.TimeShareObstacle(g); why != "" {
					return resource.Invalid(workloadkind.SideField(side, "jobs"), "%s/%s cannot take part: %s", job.GetName(), g.GetName(), why).
						WithRemedy("name only the stateless groups of service jobs")
				}
			}
		}
	}
	return nil
}

// CheckJob refuses a version of a job in which a member of a time share could no longer go on standby.
func CheckJob(view *state.View, job *berthv1.Job) error {
	stored := view.Job(job.GetNamespace(), job.GetName())
	for _, g := range job.GetGroups() {
		if m := stored.GroupNamed(g.GetName()).GetTimeShare(); m != nil && job.TimeShareObstacle(g) != "" {
			return problem.New(problem.Conflict, "groups["+g.GetName()+"]", "group %q could no longer take part in time share %q: %s", g.GetName(), m.GetName(), job.TimeShareObstacle(g)).
				WithRemedy("remove the group from the time share first")
		}
	}
	return nil
}
