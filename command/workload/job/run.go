package job

import (
	"context"
	"fmt"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/command/workload/queue"
	"github.com/berthd/berth/command/workload/specfile"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func jobPlan(a *cli.App) *cobra.Command {
	var f specfile.SpecFlags
	diff := true
	cmd := a.Leaf("plan FILE", "Preview the changes that a job spec would make",
		"Shows the changes without submitting the job. If there are changes, the last line is a `berth job run -check-index` command that submits them, unless the job is modified first.\nExit codes: 0 if there are no changes, 1 if there are changes, 255 on error.",
		func(ctx context.Context, args []string) error {
			job, err := specfile.LoadJob(a, args[0], &f)
			if err != nil {
				return err
			}
			c, err := a.API()
			if err != nil {
				return err
			}
			r, err := c.Jobs.PlanJob(ctx, &berthv1.PlanJobRequest{Job: job, Diff: diff})
			if err != nil {
				return err
			}
			if err := a.Show(r, func() { printPlan(a, job, f.CommandLine()+" "+shellescape.Quote(args[0]), r) }); err != nil {
				return err
			}
			if r.GetChanges() {
				return &cli.ExitStatus{Code: cli.ExitChanges}
			}
			return nil
		})
	cmd.Annotations = map[string]string{cli.AnnotationPlan: "yes"}
	f.Register(cmd)
	cmd.Flags().BoolVar(&diff, "diff", true, "show the changed fields")
	return a.WithOutput(cmd)
}

func printPlan(a *cli.App, job *berthv1.Job, spec string, r *berthv1.PlanJobResponse) {
	a.Warn(r.GetWarnings())
	switch {
	case !r.GetChanges():
		a.Printf("%s: no changes.\n", job.GetName())
		follow.PrintWaiting(a, r.GetGroups())
		printPlannedStart(a, r)
		return
	case r.GetSpecRevision() == 0:
		a.Printf("%s: new job.\n", job.GetName())
	default:
		a.Printf("%s would change:\n", job.GetName())
	}
	a.PrintDiff(jobspec.SpecDiff(&berthv1.Job{}, r.GetDiff()))
	for _, g := range r.GetGroups() {
		a.Printf("%s: %s\n", g.GetGroup(), formatPlanned(g))
		follow.PrintBlocked(a, g)
	}
	printPlannedStart(a, r)
	for _, line := range r.GetRollout() {
		a.Printf("rollout %s\n", line)
	}
	for _, at := range r.GetNextScheduled() {
		a.Printf("runs at %s\n", cli.LocalTime(at))
	}
	if len(r.GetReplacedDisks()) > 0 {
		spec = " -replace-disks" + spec
	}
	a.Suggestf(job.GetNamespace(), "\nTo apply this plan unless the job changes first, run:\n  %s -check-index %d%s\n", problem.Command("berth job run"), r.GetSpecRevision(), spec)
}

func printPlannedStart(a *cli.App, r *berthv1.PlanJobResponse) {
	if start := queue.FormatStart(r.GetExpectedStart(), r.GetStartBy(), time.Now()); start != "" {
		a.Printf("Expected start: %s\n", start)
	}
}

// formatPlanned summarizes the plan for a group. If the rollout takes several steps, the outcome
// counts only the first, so the totals come first.
func formatPlanned(g *berthv1.GroupOutcome) string {
	t := g.GetTotals()
	placed, stopped := t.GetAdded()+t.GetReplaced(), t.GetRemoved()+t.GetReplaced()
	if t == nil || g.GetWanted() == placed && g.GetStopped() == stopped && g.GetUpdated() == t.GetUpdated() {
		return queue.FormatOutcome(g)
	}
	var parts []string
	for _, part := range []struct {
		n    uint32
		verb string
	}{{t.GetUpdated(), "update in place"}, {t.GetReplaced(), "replace"}, {t.GetAdded(), "add"}, {t.GetRemoved(), "stop"}} {
		if part.n > 0 {
			parts = append(parts, fmt.Sprintf("%d to %s", part.n, part.verb))
		}
	}
	if len(parts) == 0 {
		return queue.FormatOutcome(g)
	}
	return fmt.Sprintf("%s (first step: %s)", strings.Join(parts, ", "), queue.FormatOutcome(g))
}

// RunCommand returns `berth job run`.
func RunCommand(a *cli.App) *cobra.Command {
	var f specfile.SpecFlags
	var w follow.WatchFlags
	var check checkFlag
	var rows string
	var replaceDisks bool
	var cmd *cobra.Command
	cmd = a.Leaf("run FILE", "Submit a job spec and watch it start",
		"FILE is a job spec in HCL, JSON or YAML, or - for standard input. Shows progress until all instances are ready: their tasks run and their readiness checks pass. "+
			"If a task exits or an in-place change fails meanwhile, shows the reason and the task's last output. Ctrl-C only stops watching. "+
			"Submitting a failed batch job again reruns its failed instances.\n"+
			"Exit codes: 0 if all instances are ready (without a terminal or -ready-timeout, also if they run but are not ready after 30s), the job awaits promotion, or it was accepted with -detach; 1 on error, if a task failed or exited, or after -ready-timeout; 2 if some instances cannot be placed now; 130 if interrupted. "+
			"With -follow, the exit code is 0 if the job completes, and otherwise the exit code of the failed task.",
		func(ctx context.Context, args []string) error {
			if rows != "" {
				return runRows(ctx, a, args[0], rows, &f, &w, replaceDisks)
			}
			job, err := specfile.LoadJob(a, args[0], &f)
			if err != nil {
				return cli.NothingSubmitted(err)
			}
			if err := w.CheckFollow(job); err != nil {
				return cli.NothingSubmitted(err)
			}
			c, err := a.API()
			if err != nil {
				return err
			}
			r, err := c.Jobs.RegisterJob(ctx, &berthv1.RegisterJobRequest{Job: job, Check: check.isSet(cmd), CheckRevision: check.revision, ReplaceDisks: replaceDisks})
			if err != nil {
				return err
			}
			return reportSubmission(ctx, a, c, job, r, &w)
		})
	f.Register(cmd)
	w.Register(cmd)
	check.register(cmd)
	specfile.RegisterReplaceDisks(cmd, &replaceDisks)
	cmd.Flags().StringVar(&rows, "rows", "", "submit the spec once per row of a CSV or xlsx `file` whose header names the variables; nothing is submitted unless all rows are valid, and -wait applies to all rows together (default: no wait)")
	cmd.MarkFlagsMutuallyExclusive("rows", "check-index")
	w.RegisterFollow(cmd)
	return a.WithOutput(cmd)
}

// reportSubmission prints the response to a registration, or watches the job start.
func reportSubmission(ctx context.Context, a *cli.App, c *client.Client, job *berthv1.Job, r *berthv1.RegisterJobResponse, w *follow.WatchFlags) error {
	if a.Structured() {
		return a.Show(r, nil)
	}
	a.Warn(r.GetWarnings())
	if job.IsParent() {
		s, err := c.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: job.GetNamespace(), Job: job.GetName()})
		if err != nil {
			return err
		}
		a.Printf("%s\n", follow.FormatJob(job, r.GetVersion()))
		printParent(a, job, s)
		return nil
	}
	return follow.Follow(ctx, a, c, job, r, w)
}
