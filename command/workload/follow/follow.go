package follow

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// WatchFlags control how long a command watches a submitted job.
type WatchFlags struct {
	Detach       bool
	Follow       bool // stream logs until the job finishes
	Wait         time.Duration
	settle       *time.Duration // nil selects the default
	readyTimeout *time.Duration // likewise
}

// Register adds the flags to a command.
func (w *WatchFlags) Register(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&w.Detach, "detach", false, "return as soon as the job is accepted")
	cmd.Flags().DurationVar(&w.Wait, "wait", 0, "maximum `duration` to wait for capacity if instances cannot be placed (default: until Ctrl-C on a terminal, otherwise no wait)")
	cmd.Flags().Func("settle", "`duration` that a service without an update block must stay ready (default: 3s, or 1s with readiness checks)", optionalDuration(&w.settle))
	cmd.Flags().Func("ready-timeout", "fail if a running service is not ready after this `duration`; 0 means no limit (default: 5m on a terminal, otherwise only warn, after 30s)", optionalDuration(&w.readyTimeout))
}

// optionalDuration returns the parser of a flag whose default depends on other settings.
func optionalDuration(value **time.Duration) func(string) error {
	return func(text string) error {
		d, err := time.ParseDuration(text)
		*value = &d
		return err
	}
}

// Observation is the state of a job at one poll.
type Observation struct {
	Status *berthv1.JobStatus
	Allocs []*berthv1.Alloc
	err    error
}

// Version prints r if the output is machine-readable, and otherwise watches the new version.
func Version(ctx context.Context, a *cli.App, c *client.Client, name string, r *berthv1.RegisterJobResponse, w *WatchFlags) error {
	a.Warn(r.GetWarnings())
	if a.Structured() {
		return a.Show(r, nil)
	}
	job, err := c.Jobs.GetJob(ctx, &berthv1.GetJobRequest{Job: name, Version: r.GetVersion()})
	if err != nil {
		return err
	}
	return Follow(ctx, a, c, job, r, w)
}

// Follow watches a submitted job until it is ready, fails or is blocked.
func Follow(ctx context.Context, a *cli.App, c *client.Client, job *berthv1.Job, r *berthv1.RegisterJobResponse, w *WatchFlags) (err error) {
	if w.Follow {
		return runToCompletion(ctx, a, c, job, r, w.Wait)
	}
	a.Printf("%s\n", FormatJob(job, r.GetVersion()))
	if r.GetUnchanged() {
		a.Printf("  unchanged: identical to v%d\n", r.GetVersion())
	}
	if w.Detach {
		a.Suggestf(job.GetNamespace(), "Accepted (evaluation %s). For details, run: %s %s\n", ui.ShortID(r.GetEvaluationId()), problem.Command("berth job status"), job.GetName())
		return nil
	}
	f := &Follower{App: a, Client: c, Job: job, Version: r.GetVersion(), evalID: r.GetEvaluationId(), wait: w.Wait, Progress: a.NewProgress(), lastStatus: map[string]berthv1.Alloc_Status{}}
	f.unchanged = r.GetUnchanged()
	f.readiness = readyWait{timeout: *cmp.Or(w.readyTimeout, new(defaultReadyTimeout)), lenient: w.readyTimeout == nil && !a.Term.Out}
	if f.settleFlag, err = w.SettleTime(a.Getenv); err != nil {
		return err
	}
	if f.wait == 0 && a.Term.Out {
		f.wait = -1 // until Ctrl-C
	}
	return f.run(ctx)
}

// Follower holds the state of one watch.
type Follower struct {
	*cli.App
	Client    *client.Client
	Job       *berthv1.Job
	Version   uint64 // the submitted version
	evalID    string
	unchanged bool          // the submission created no new version
	wait      time.Duration // for blocked placements; negative means no limit
	Progress  *ui.Progress
	handover  handover
	readiness readyWait
	crashes   crashLog

	evalRevision uint64 // allocations created since this revision belong to the submission
	lastStatus   map[string]berthv1.Alloc_Status
	printed      []string // lines already printed
	preparing    map[string]preparingLine
	blockedSince time.Time
	blocked      bool
	settleFlag   *time.Duration
	settle       time.Duration
	runningSince time.Time // when all instances were first seen ready, or zero
}

func (f *Follower) run(ctx context.Context) error {
	watchCtx, cancel := context.WithCancel(ctx)
	observations := make(chan Observation)
	done := make(chan struct{})
	go func() {
		defer close(done)
		f.poll(watchCtx, observations)
	}()
	defer func() { cancel(); <-done }()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case s := <-observations:
			if ctx.Err() != nil {
				return f.reportInterrupt()
			}
			if s.err != nil {
				return s.err
			}
			if done, err := f.handle(ctx, s); done {
				return err
			}
		case <-tick.C:
			if s := f.handover.deferred; s != nil {
				if done, err := f.handle(ctx, *s); done {
					return err
				}
			}
			if done, err := f.checkTimers(ctx); done {
				return err
			}
			if f.blocked && f.wait >= 0 && time.Since(f.blockedSince) >= f.wait {
				return &cli.ExitStatus{Code: cli.ExitNotPlaced}
			}
			if f.Progress.Live() && !f.blocked {
				f.Progress.Redraw()
			}
		case <-ctx.Done():
			return f.reportInterrupt()
		}
	}
}

func (f *Follower) reportInterrupt() error {
	f.Suggestf(f.Job.GetNamespace(), "Stopped watching; the job is not affected. For details, run: %s %s\n", problem.Command("berth job status"), f.Job.GetName())
	if f.blocked {
		return &cli.ExitStatus{Code: cli.ExitNotPlaced}
	}
	return &cli.ExitStatus{Code: cli.ExitInterrupted}
}

// poll sends an observation whenever the job changes.
func (f *Follower) poll(ctx context.Context, observations chan<- Observation) {
	send := func(s Observation) bool {
		select {
		case observations <- s:
			return true
		case <-ctx.Done():
			return false
		}
	}
	eval, err := f.Client.WaitEvaluation(ctx, f.evalID)
	if err != nil {
		send(Observation{err: err})
		return
	}
	f.evalRevision = eval.GetCreateRevision()
	err = WatchJob(ctx, f.Client, f.Job, func(s Observation) bool { return !send(s) })
	if err != nil && !errors.Is(err, context.Canceled) {
		send(Observation{err: err})
	}
}

// WatchJob calls onChange with the state of a job after every change, until onChange returns true.
func WatchJob(ctx context.Context, c *client.Client, job *berthv1.Job, onChange func(Observation) bool) error {
	namespace, name := job.GetNamespace(), job.GetName()
	return cli.Watch(ctx, func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (bool, error) {
		s, err := c.Jobs.GetJobStatus(ctx, &berthv1.GetJobStatusRequest{Namespace: namespace, Job: name, Index: index, Wait: wait}, header)
		if err != nil {
			return false, err
		}
		allocs, err := JobAllocs(ctx, c, namespace, name)
		if err != nil {
			return false, err
		}
		return onChange(Observation{Status: s, Allocs: allocs}), nil
	})
}

// handle displays an observation and reports whether the watch is finished.
func (f *Follower) handle(ctx context.Context, s Observation) (bool, error) {
	if f.reportQuarantines(s.Allocs) {
		return true, &cli.ExitStatus{Code: cli.ExitError}
	}
	f.printPreparing(s.Allocs)
	if f.ReportUpdates(ctx, s.Allocs) {
		f.Suggestf(f.Job.GetNamespace(), "\nUpdate failed. Submit a corrected job, or roll back with: %s %s VERSION\n", problem.Command("berth job revert"), f.Job.GetName())
		return true, &cli.ExitStatus{Code: cli.ExitError}
	}
	if text := describeDelayedStart(s.Status); text != "" {
		f.Suggestf(f.Job.GetNamespace(), "%s. Wait for it with: berth job wait %s\n", text, f.Job.GetName())
		return true, nil
	}
	e := s.Status.GetEvaluation()
	if e.GetStatus() == berthv1.Evaluation_failed {
		return true, f.reportStillRegistered("Scheduling failed: " + ui.OneLine(e.GetStatusReason()))
	}
	if f.handover.pending(s) {
		f.runningSince = time.Time{}
		return false, nil
	}
	if f.trackStall(s); f.usesDeployments() {
		return f.handleRollout(ctx, s)
	}
	stages, running := f.stages(s)
	stages = f.withReadyStage(stages, s.Status.GetHealth())
	if failed := f.newFailures(s.Allocs); len(failed) > 0 {
		f.Progress.Update(stages)
		return true, f.reportFailures(ctx, failed)
	}
	if f.reportCrashes(ctx, s.Allocs) && !IsBatch(f.Job) {
		return true, f.reportStillRegistered("Failed: a task exited, and is being restarted")
	}
	if f.staysFailed(s) {
		return true, f.reportUnready(ctx, "Failed: an instance is not retried until its group changes, or the job is stopped and started")
	}
	if e.GetStatus() == berthv1.Evaluation_blocked {
		f.runningSince = time.Time{}
		return f.reportBlocked(stages, e)
	}
	if job := s.Status.GetJob(); job.GetStatus() == berthv1.Job_dead && e.GetStatus() != berthv1.Evaluation_pending && (f.unchanged || job.Failed() || job.GetStopped()) {
		return true, f.reportFinished(job)
	}
	if f.blocked {
		f.blocked = false
		f.Progress = f.NewProgress()
	}
	f.Progress.Update(stages)
	return f.awaitReady(ctx, s, running)
}

// reportFinished reports a job that has nothing left to start.
func (f *Follower) reportFinished(job *berthv1.Job) error {
	if job.GetStopped() || job.Failed() {
		f.Printf("%s\n", formatResult(f.App, job))
		return &cli.ExitStatus{Code: cli.ExitError}
	}
	f.Suggestf(f.Job.GetNamespace(), "Job %s has already completed. Run it again with: %s %s\n", job.GetName(), problem.Command("berth job restart"), job.GetName())
	return nil
}

// IsBatch reports whether a job runs to completion.
func IsBatch(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch
}

// stages counts the placed and running instances, and reports whether all are running.
func (f *Follower) stages(s Observation) ([]ui.Stage, bool) {
	var wanted, queued, placed, running int
	for _, g := range s.Status.GetGroups() {
		wanted, queued = wanted+int(g.GetWanted()), queued+int(g.GetQueued())
	}
	allocs, toCompletion := s.Allocs, IsBatch(f.Job)
	if latest := LatestAllocs(f.Job, allocs); toCompletion {
		allocs = latest
	} else { // an instance that ran again still has its earlier, completed allocations
		allocs = append(slices.DeleteFunc(slices.Clone(allocs), (*berthv1.Alloc).Terminal),
			slices.DeleteFunc(latest, func(a *berthv1.Alloc) bool { return !a.Terminal() })...)
	}
	var nodes []string
	for _, alloc := range allocs {
		if alloc.GetDesired() != berthv1.Alloc_run || alloc.GetStandby() {
			continue
		}
		switch alloc.GetStatus() {
		case berthv1.Alloc_failed, berthv1.Alloc_lost:
			continue
		case berthv1.Alloc_running:
			if !toCompletion && (IsRestarting(alloc) || f.AwaitsUpdate(alloc)) {
				break
			}
			running++
		case berthv1.Alloc_complete:
			if !toCompletion && (alloc.GetNextAlloc() != "" || !mayFinish(f.Job.GroupNamed(alloc.GetGroup()))) {
				continue
			}
			running++
		}
		placed++
		nodes = append(nodes, cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()))
	}
	if toCompletion { // an instance that waits to run again still has its completed allocation
		placed = max(0, min(placed, wanted-queued))
		running = min(running, placed)
	}
	slices.Sort(nodes)
	detail := strings.Join(slices.Compact(nodes), " ")
	return []ui.Stage{
		{Label: "placed", Done: placed, Total: wanted, Detail: detail},
		{Label: "running", Done: running, Total: wanted},
	}, running >= wanted
}

// IsRestarting reports whether a task of a running allocation has failed or is waiting to restart.
// Lifecycle tasks that have finished or not yet started do not count.
func IsRestarting(alloc *berthv1.Alloc) bool {
	return slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool {
		switch t.GetPhase() {
		case berthv1.TaskState_waiting, berthv1.TaskState_preparing:
			return t.GetRestarts() > 0
		}
		return t.GetFailed()
	})
}

// reportBlocked explains blocked placements once, and reports whether the watch is finished.
func (f *Follower) reportBlocked(stages []ui.Stage, e *berthv1.Evaluation) (bool, error) {
	if f.blocked {
		return false, nil
	}
	f.blocked, f.blockedSince = true, time.Now()
	if stages[0].Done > 0 {
		f.Progress.Update(stages)
	}
	PrintWaiting(f.App, e.GetGroups())
	if f.wait == 0 && isPreempting(e) {
		f.wait = preemptionGrace
		f.Suggestf(f.Job.GetNamespace(), "\nWaiting up to a minute for the preempted allocations to exit. For details, run: %s %s\n", problem.Command("berth explain"), f.Job.GetName())
		return false, nil
	}
	if f.wait == 0 {
		f.Suggestf(f.Job.GetNamespace(), "\nNot placed. The job is queued until capacity is available. For details, run: %s %s\n", problem.Command("berth explain"), f.Job.GetName())
		return true, &cli.ExitStatus{Code: cli.ExitNotPlaced}
	}
	f.Suggestf(f.Job.GetNamespace(), "\nWaiting for capacity. Ctrl-C stops watching; the job stays queued. For details, run: %s %s\n", problem.Command("berth explain"), f.Job.GetName())
	return false, nil
}

// mayFinish reports whether a group of a service has a task that is restarted only if it fails.
func mayFinish(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool {
		return cmp.Or(t.GetRestart(), g.GetRestart()).GetOn() == "failure"
	})
}
