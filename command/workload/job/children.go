package job

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/internal/lib/smallfile"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func jobDispatch(a *cli.App) *cobra.Command {
	var w follow.WatchFlags
	var meta []string
	var payload, token string
	cmd := a.Leaf("dispatch JOB", "Dispatch a run of a parameterized job",
		"Each run is a separate job. Shows progress until the run has started; Ctrl-C only stops watching. Exit codes are the same as for `berth job run`.\n"+
			"With -once, repeating a dispatch with the same token watches the first run instead of starting another.",
		func(ctx context.Context, args []string) error {
			q := &berthv1.DispatchJobRequest{Job: args[0], Token: token}
			var err error
			if q.Meta, err = parseMeta(meta); err != nil {
				return err
			}
			if q.Payload, err = readPayload(a, payload); err != nil {
				return err
			}
			c, err := a.API()
			if err != nil {
				return err
			}
			r, err := c.Jobs.DispatchJob(ctx, q)
			if err != nil {
				return err
			}
			if a.Structured() {
				return a.Show(r, nil)
			}
			return followChild(ctx, a, c, r.GetJob(), r.GetEvaluationId(), r.GetRepeatedToken(), &w)
		})
	cmd.Flags().StringArrayVar(&meta, "meta", nil, "`key=value` parameter for the run; repeatable")
	cmd.Flags().StringVar(&payload, "payload", "", "`file` with the payload, at most 16 KiB; use - for standard input")
	cmd.Flags().StringVar(&token, "once", "", "idempotency `token`: dispatches with the same token start only one run")
	w.Register(cmd)
	w.RegisterFollow(cmd)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}

func readPayload(a *cli.App, name string) ([]byte, error) {
	if name == "" {
		return nil, nil
	}
	data, err := a.ReadInput(name, smallfile.MaxText) // the servers have a lower limit
	if err != nil {
		return nil, problem.New(problem.Invalid, "-payload", "cannot read the payload: %w", ui.PathCause(err))
	}
	return data, nil
}

// parseMeta parses key=value flags.
func parseMeta(pairs []string) (map[string]string, error) {
	meta := map[string]string{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return nil, problem.New(problem.Invalid, "-meta", "expected key=value, got %q", pair)
		}
		meta[key] = value
	}
	return meta, nil
}

// followChild watches a dispatched or periodic run.
func followChild(ctx context.Context, a *cli.App, c *client.Client, name, evalID string, repeated bool, w *follow.WatchFlags) error {
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name})
	if err != nil {
		return err
	}
	if repeated && !w.Follow { // with -follow, standard output carries only the job's output
		a.Printf("Already dispatched with this token.\n")
	}
	return follow.Follow(ctx, a, c, job, &berthv1.RegisterJobResponse{EvaluationId: evalID, Version: job.GetVersion()}, w)
}

func jobPeriodic(a *cli.App) *cobra.Command {
	return a.Group("periodic", "Manage periodic jobs", "", periodicList(a), periodicForce(a))
}

func periodicForce(a *cli.App) *cobra.Command {
	var w follow.WatchFlags
	cmd := a.Remote("force JOB", "Run a periodic job now",
		"The schedule is unchanged. If a run is in progress, overlap = \"skip\" rejects the request and overlap = \"replace\" stops that run.",
		func(ctx context.Context, c *client.Client, args []string) error {
			r, err := c.Jobs.ForceSchedule(ctx, &berthv1.ForceScheduleRequest{Job: args[0]})
			if err != nil {
				return err
			}
			if a.Structured() {
				return a.Show(r, nil)
			}
			return followChild(ctx, a, c, r.GetJob(), r.GetEvaluationId(), false, &w)
		})
	w.Register(cmd)
	w.RegisterFollow(cmd)
	cmd.ValidArgsFunction = a.CompleteJobs
	return a.WithOutput(cmd)
}

func periodicList(a *cli.App) *cobra.Command {
	return cli.List(a, "list", "List periodic jobs and their next run times", "", func(ctx context.Context, c *client.Client, _ []string) ([]*berthv1.JobSummary, error) {
		return client.All(ctx, c.Jobs.ListJobs, &berthv1.ListJobsRequest{Filter: "scheduled == true"}, (*berthv1.ListJobsResponse).GetJobs)
	}, cli.Table[*berthv1.JobSummary]{
		Columns: []ui.Column{{Title: "JOB", Shrink: 12}, cli.NamespaceColumn, {Title: "STATUS"}, {Title: "NEXT"}, {Title: "IN", Right: true}},
		Row: func(j *berthv1.JobSummary) []any {
			return []any{j.GetName(), a.NamespaceCell(j.GetNamespace()), ui.Status(cli.JobStatusText(j.GetStatus(), j.GetStopped(), j.GetFailed())), cli.LocalTime(j.GetNextScheduled()), cli.FormatUntil(j.GetNextScheduled())}
		},
	}.Printer(a))
}

// printParent explains how a periodic or parameterized job is launched.
func printParent(a *cli.App, job *berthv1.Job, s *berthv1.JobStatus) {
	switch {
	case job.GetParameters() != nil:
		a.Suggestf(job.GetNamespace(), "Dispatch a run with: %s %s\n", problem.Command("berth job dispatch"), job.GetName())
	case s.GetNextScheduled() == nil:
		a.Printf("No run is scheduled: the schedule is paused or has no future times.\n")
	default:
		a.Suggestf(job.GetNamespace(), "Next run at %s, in %s. For details, run: %s %s\n", cli.LocalTime(s.GetNextScheduled()), cli.FormatUntil(s.GetNextScheduled()), problem.Command("berth job status"), job.GetName())
	}
}

// printChildren prints a job's schedule and runs.
func printChildren(a *cli.App, s *berthv1.JobStatus) {
	j := s.GetJob()
	if j.GetSchedule() != nil {
		a.Printf("schedule %s  %s  next %s\n", strings.Join(j.GetSchedule().GetCrons(), ", "), cmp.Or(j.GetSchedule().GetTimeZone(), "UTC"), cli.LocalTime(s.GetNextScheduled()))
		if skipped := j.GetLastSkipped(); skipped != nil {
			a.Printf("skipped %s: %s\n", cli.LocalTime(skipped.GetTime()), ui.OneLine(skipped.GetReason()))
		}
	}
	if !j.IsParent() && len(s.GetChildren()) == 0 {
		return
	}
	a.Printf("runs: %d pending, %d running, %d finished\n", s.GetChildrenPending(), s.GetChildrenRunning(), s.GetChildrenDead())
	cli.Table[*berthv1.JobSummary]{
		Columns: []ui.Column{{Title: "RUN", Shrink: 12}, {Title: "STATUS"}, {Title: "RUNNING", Right: true, Drop: 2}, {Title: "COMPLETE", Right: true}, {Title: "FAILED", Right: true}, {Title: "STARTED", Drop: 1}},
		Row: func(child *berthv1.JobSummary) []any {
			var sum berthv1.GroupSummary
			for _, g := range child.GetGroups() {
				sum.Running, sum.Complete, sum.Failed = sum.Running+g.GetRunning(), sum.Complete+g.GetComplete(), sum.Failed+g.GetFailed()
			}
			return []any{child.GetName(), ui.Status(cli.JobStatusText(child.GetStatus(), child.GetStopped(), child.GetFailed())), sum.GetRunning(), sum.GetComplete(), nonZero(sum.GetFailed()), ui.Ago(child.GetSubmitTime())}
		},
	}.Section(a, s.GetChildren())
}

// printScaling prints a job's scaling history.
func printScaling(a *cli.App, events []*berthv1.ScalingEvent) {
	cli.Table[*berthv1.ScalingEvent]{
		Columns: []ui.Column{{Title: "GROUP"}, {Title: "FROM", Right: true}, {Title: "TO", Right: true}, {Title: "VERSION", Right: true, Drop: 1}, {Title: "WHEN"}, {Title: "REASON", Shrink: 10}},
		Row: func(e *berthv1.ScalingEvent) []any {
			return []any{e.GetGroup(), e.GetPrevious(), e.GetCount(), e.GetJobVersion(), ui.Ago(e.GetTime()), e.GetReason()}
		},
	}.Print(a, events)
}
