package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// errStillBlocked cancels a watch whose -wait has expired.
var errStillBlocked = errors.New("still blocked")

// RegisterFollow adds -follow. Call it after registering the flags that conflict with -follow.
func (w *WatchFlags) RegisterFollow(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&w.Follow, "follow", false, "stream a batch job's output until it finishes, and exit with its result; waits indefinitely for capacity unless -wait is set")
	validate := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		for _, name := range []string{"detach", "json", "template", "rows"} {
			if other := cmd.Flags().Lookup(name); w.Follow && other != nil && other.Value.String() != other.DefValue {
				return cli.UsageError(cmd, "-follow and -%s are mutually exclusive", name)
			}
		}
		return validate(cmd, args)
	}
}

// CheckFollow returns an error if -follow is set for a job that never finishes.
func (w *WatchFlags) CheckFollow(job *berthv1.Job) error {
	switch {
	case !w.Follow:
	case job.IsParent():
		return problem.New(problem.Invalid, "-follow", "a periodic or parameterized job only launches runs").
			WithRemedy("omit the flag, and pass it to `%s` or `%s`", problem.Command("berth job dispatch"), problem.Command("berth job periodic force"))
	case !IsBatch(job):
		return problem.New(problem.Invalid, "-follow", "a %s job does not run to completion", job.GetType()).
			WithRemedy("omit the flag, and stream its output with: %s -f %s", problem.Command("berth logs"), job.GetName())
	}
	return nil
}

// runToCompletion streams the output of a submitted batch job until it finishes, and returns its
// result as an exit status. Standard output receives only the tasks' standard output. A positive
// wait limits how long the job may be blocked.
func runToCompletion(ctx context.Context, a *cli.App, c *client.Client, job *berthv1.Job, r *berthv1.RegisterJobResponse, wait time.Duration) error {
	logs := NewLogStreams(a, c, job, &InstanceFlags{}, &berthv1.LogsRequest{Follow: true})
	status := &cli.App{Streams: cli.Streams{Out: logs.stderr(), Err: logs.stderr(), Getenv: a.Getenv}, Flags: a.Flags}
	status.Printf("%s\n", FormatJob(job, r.GetVersion()))

	watchCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	last, err := streamUntilFinished(watchCtx, status, logs, r, wait, cancel)
	if err != nil {
		cancel(err)
	}
	logs.wg.Wait()
	switch {
	case ctx.Err() != nil:
		status.Suggestf(job.GetNamespace(), "Stopped watching; the job is not affected. For details, run: %s %s\n", problem.Command("berth job status"), job.GetName())
		return &cli.ExitStatus{Code: cli.ExitInterrupted}
	case errors.Is(context.Cause(watchCtx), errStillBlocked):
		status.Suggestf(job.GetNamespace(), "Not placed. The job is queued until capacity is available. For details, run: %s %s\n", problem.Command("berth explain"), job.GetName())
		return &cli.ExitStatus{Code: cli.ExitNotPlaced}
	case err != nil:
		return err
	}
	if code := reportResult(status, last, r.GetUnchanged()); code != cli.ExitOK {
		return &cli.ExitStatus{Code: code}
	}
	return logs.result()
}

// streamUntilFinished starts the log streams of a submission, and returns the job's final state.
func streamUntilFinished(ctx context.Context, a *cli.App, logs *LogStreams, r *berthv1.RegisterJobResponse, wait time.Duration, cancel context.CancelCauseFunc) (last Observation, err error) {
	eval, err := logs.client.WaitEvaluation(ctx, r.GetEvaluationId())
	if err != nil {
		return last, err
	}
	blocked, printed := false, map[string]bool{}
	deadline := time.AfterFunc(time.Hour, func() { cancel(errStillBlocked) })
	deadline.Stop() // started while the job is blocked
	defer deadline.Stop()
	err = WatchJob(ctx, logs.client, logs.job, func(s Observation) bool {
		last = s
		// Skip the output of earlier runs, unless the submission started nothing new.
		allocs := slices.DeleteFunc(slices.Clone(s.Allocs), func(alloc *berthv1.Alloc) bool {
			return alloc.GetJobVersion() < r.GetVersion() && alloc.GetCreateRevision() < eval.GetCreateRevision() && (alloc.Terminal() || !alloc.Wanted())
		})
		printRetries(a, allocs, printed)
		logs.start(ctx, allocs, true)
		logs.cancelLost(s.Allocs)

		e := s.Status.GetEvaluation()
		switch isBlocked := e.GetStatus() == berthv1.Evaluation_blocked && !awaitsPredecessor(e); {
		case isBlocked && !blocked:
			blocked = true
			PrintWaiting(a, e.GetGroups())
			if wait > 0 {
				deadline.Reset(wait)
			}
		case !isBlocked && e.GetStatus() != berthv1.Evaluation_pending:
			blocked = false
			deadline.Stop()
		}
		// Until the latest evaluation is complete, the status may still be that of the previous run.
		job, evalOpen := s.Status.GetJob(), e.GetStatus() == berthv1.Evaluation_pending || e.GetStatus() == berthv1.Evaluation_blocked
		return job.GetStatus() == berthv1.Job_dead && (job.GetStopped() || !evalOpen)
	})
	return last, err
}

// printRetries prints the task restarts and the reschedules of allocs that are not yet in printed,
// and adds them to it.
func printRetries(a *cli.App, allocs []*berthv1.Alloc, printed map[string]bool) {
	once := func(key, line string) {
		if line != "" && !printed[key] {
			printed[key] = true
			a.Printf("%s\n", line)
		}
	}
	for _, alloc := range allocs {
		for _, t := range alloc.GetTasks() {
			if t.GetRestarts() > 0 {
				once(fmt.Sprintf("%s/%s/%d", alloc.GetId(), t.GetTask(), t.GetRestarts()), formatRestart(alloc, t))
			}
		}
		if status := alloc.GetStatus(); status != berthv1.Alloc_failed && status != berthv1.Alloc_lost {
			continue
		}
		if at := cli.RescheduleTime(alloc); at != nil {
			once(alloc.GetId(), FormatFailure(alloc)+"; rescheduling "+ui.Ago(at))
		} else if next := alloc.GetNextAlloc(); next != "" {
			once(alloc.GetId(), FormatFailure(alloc)+"; rescheduled as "+ui.ShortID(next))
		}
	}
}

// FormatFailure describes a failed or lost allocation: "g[0] failed on n1: task t failed".
func FormatFailure(alloc *berthv1.Alloc) string {
	verb := "failed"
	if alloc.GetStatus() == berthv1.Alloc_lost {
		verb = "was lost"
	}
	text := fmt.Sprintf("%s %s on %s", cli.InstanceName(alloc), verb, cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()))
	if reason := cmp.Or(alloc.GetStatusReason(), alloc.GetDesiredReason()); reason != "" {
		text += ": " + ui.OneLine(reason)
	}
	return text
}

// reportResult prints the outcome of a finished job, and returns its exit code.
func reportResult(a *cli.App, s Observation, unchanged bool) int {
	job := s.Status.GetJob()
	if !job.Failed() && !job.GetStopped() {
		if unchanged {
			a.Suggestf(job.GetNamespace(), "Job %s is unchanged and has completed. Run it again with: %s %s\n", job.GetName(), problem.Command("berth job restart"), job.GetName())
		} else {
			a.Printf("Job %s completed.\n", job.GetName())
		}
		return cli.ExitOK
	}
	code := 0
	for _, alloc := range LatestAllocs(job, s.Allocs) {
		if job.GetStopped() || alloc.GetStatus() != berthv1.Alloc_failed && !alloc.TimedOut() {
			continue
		}
		a.Printf("%s failed on %s: %s\n", cli.InstanceName(alloc), cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), ui.OneLine(cli.AllocReason(alloc)))
		code = cmp.Or(code, exitCodeOf(alloc))
	}
	a.Printf("%s\n", formatResult(a, job))
	return cmp.Or(code, cli.ExitError)
}

// exitCodeOf returns the last exit code of an allocation's first failed task, as a shell reports
// it. It returns 0 if no task exited unsuccessfully.
func exitCodeOf(alloc *berthv1.Alloc) int {
	for _, t := range alloc.GetTasks() {
		for _, e := range slices.Backward(t.GetEvents()) {
			switch {
			case !t.GetFailed():
			case e.GetSignal() != 0:
				return min(128+int(e.GetSignal()), 255)
			case e.GetExitCode() != 0:
				return min(max(int(e.GetExitCode()), 1), 255)
			}
		}
	}
	return 0
}

// formatResult describes a job that failed or was stopped.
func formatResult(a *cli.App, job *berthv1.Job) string {
	if job.GetStopped() {
		return fmt.Sprintf("Job %s was stopped.", job.GetName())
	}
	return fmt.Sprintf("Job %s failed: %s. Run it again with: %s %[1]s", job.GetName(), ui.OneLine(job.GetStatusReason()), a.Qualify(job.GetNamespace(), "berth job start"))
}
