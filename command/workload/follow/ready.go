package follow

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// CheckedSettle is how long a service with readiness checks must stay ready.
	CheckedSettle = time.Second
	// UncheckedSettle is the same without checks. A broken program often runs briefly before it exits.
	UncheckedSettle = 3 * time.Second
	// defaultReadyTimeout matches the default healthy_deadline.
	defaultReadyTimeout = 5 * time.Minute
	// lenientTimeout ends a script's wait for running instances to become ready. A script may start
	// the service's dependencies next, so this is not an error.
	lenientTimeout = 30 * time.Second
	// reasonInterval is the minimum time between two lines about unready instances.
	reasonInterval = 3 * time.Second
)

// readyWait tracks a service between its start and the end of the watch.
type readyWait struct {
	timeout      time.Duration // 0 means no limit
	lenient      bool          // lenientTimeout applies
	running      bool          // all instances run
	health       *berthv1.JobHealth
	unreadySince time.Time // when the job first was faulty, or running but not ready
	stalledSince time.Time // since when a task waits for an input, or a deployment is degraded
	paused       []*berthv1.Alloc
	stopped      []*berthv1.Alloc
	reason       preparingLine
}

// SettleTime returns -settle, or BERTH_SETTLE, or nil.
func (w *WatchFlags) SettleTime(getenv func(string) string) (*time.Duration, error) {
	text := getenv(cli.Environment["settle"])
	if w.settle != nil || text == "" {
		return w.settle, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return nil, problem.New(problem.Invalid, cli.Environment["settle"], "invalid duration %q; the job was submitted, but is not watched", text).
			WithRemedy("use a value such as 5s")
	}
	return &d, nil
}

// settleFor returns how long the job's instances must stay ready.
func (f *Follower) settleFor(allocs []*berthv1.Alloc) time.Duration {
	if IsBatch(f.Job) || f.usesDeployments() {
		return 0
	}
	if f.settleFlag != nil {
		return *f.settleFlag
	}
	// An allocation that is updated in place still shows the results of its previous checks.
	unproven := slices.ContainsFunc(allocs, func(a *berthv1.Alloc) bool {
		isNew := a.GetCreateRevision() >= f.evalRevision
		return a.Wanted() && !a.Terminal() && (isNew && !HasReadinessCheck(f.Job.GroupNamed(a.GetGroup())) || !isNew && !f.unchanged)
	})
	if unproven {
		return UncheckedSettle
	}
	return CheckedSettle
}

// HasReadinessCheck reports whether a check decides when an instance of a group is ready.
func HasReadinessCheck(g *berthv1.Group) bool {
	return slices.ContainsFunc(g.GetServices(), func(s *berthv1.Service) bool {
		return slices.ContainsFunc(s.GetChecks(), func(c *berthv1.Check) bool { return c.GetOn() != "liveness" && c.GetOn() != berthv1.CheckRouting })
	})
}

func isPaused(alloc *berthv1.Alloc) bool {
	return alloc.Wanted() && alloc.GetStatus() == berthv1.Alloc_running && slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool {
		return t.GetCondition() == "paused" || t.GetCondition() == "suspended"
	})
}

// withReadyStage adds the ready instances to the stages of a service with readiness checks.
func (f *Follower) withReadyStage(stages []ui.Stage, h *berthv1.JobHealth) []ui.Stage {
	if h == nil || IsBatch(f.Job) || !slices.ContainsFunc(f.Job.GetGroups(), HasReadinessCheck) {
		return stages
	}
	running := stages[len(stages)-1]
	return append(stages, ui.Stage{Label: "ready", Done: min(int(h.GetReady()), running.Done), Total: running.Total})
}

// awaitReady decides whether a job whose instances are placed works, and reports whether the watch
// is finished. running is set if all instances run.
// A VM that an operator has paused is not waited for.
func (f *Follower) awaitReady(ctx context.Context, s Observation, running bool) (bool, error) {
	h, r := s.Status.GetHealth(), &f.readiness
	evaluated := s.Status.GetEvaluation().GetStatus() != berthv1.Evaluation_pending
	r.health, r.running, f.settle = h, running, f.settleFor(s.Allocs)
	r.paused = slices.DeleteFunc(slices.Clone(s.Allocs), func(a *berthv1.Alloc) bool { return !isPaused(a) })
	r.stopped = slices.DeleteFunc(slices.Clone(s.Allocs), func(a *berthv1.Alloc) bool { return !a.Wanted() || a.Terminal() || !a.PoweredOff() })
	ready := running && int(h.GetReady())+len(r.paused) >= int(h.GetDesired())
	if IsBatch(f.Job) {
		ready = running
	} else if evaluated && (h.GetState() == berthv1.JobFailed || h.GetState() == berthv1.JobCrashLooping && !running && f.unchanged) {
		return true, f.reportUnready(ctx, "Failed")
	}
	faulty := h.GetState() == berthv1.JobDegraded || h.GetState() == berthv1.JobCrashLooping
	switch {
	case ready && evaluated:
		r.unreadySince, f.runningSince = time.Time{}, cmp.Or(f.runningSince, time.Now())
	case !IsBatch(f.Job) && (running || faulty):
		r.unreadySince, f.runningSince = cmp.Or(r.unreadySince, time.Now()), time.Time{}
	default:
		f.runningSince = time.Time{}
	}
	return f.checkTimers(ctx)
}

// checkTimers reports whether the watch is finished because the job has settled or is overdue.
// Meanwhile, it prints why instances are not ready.
func (f *Follower) checkTimers(ctx context.Context) (bool, error) {
	r := &f.readiness
	since := cmp.Or(r.unreadySince, r.stalledSince)
	limited := !r.unreadySince.IsZero() || !IsBatch(f.Job) && !f.usesDeployments() // deployments have their own deadlines
	switch {
	case !f.runningSince.IsZero() && time.Since(f.runningSince) >= f.settle:
		return true, f.reportSuccess()
	case since.IsZero() || f.blocked:
	case limited && r.lenient && r.running && r.health.GetState() != berthv1.JobCrashLooping && time.Since(since) >= lenientTimeout:
		f.Printf("\n")
		PrintHealth(f.App, r.health)
		f.Printf("\nRunning, but not ready after %s. To wait longer and fail instead, set -ready-timeout.\n", lenientTimeout)
		return true, nil
	case limited && r.timeout > 0 && time.Since(since) >= r.timeout:
		return true, f.reportUnready(ctx, fmt.Sprintf("Not ready after %s", r.timeout))
	case time.Since(since) >= reasonInterval && time.Since(r.reason.at) >= reasonInterval && r.health.GetReason() != r.reason.message:
		if r.reason = (preparingLine{r.health.GetReason(), time.Now()}); r.reason.message != "" {
			f.Progress.Printf("  not ready: %s", ui.OneLine(r.reason.message))
		}
	}
	return false, nil
}

// reportUnready prints the reason for the job's health, with the output of the task at fault.
func (f *Follower) reportUnready(ctx context.Context, verdict string) error {
	h := f.readiness.health
	f.Printf("\n")
	PrintHealth(f.App, h)
	if id := h.GetAllocId(); id != "" {
		alloc, _ := f.Client.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id}) // the output is optional
		for _, t := range alloc.GetTasks() {
			if t.GetTask() == h.GetTask() || h.GetTask() == "" && t.GetPhase() == berthv1.TaskState_started {
				PrintLastOutput(ctx, f.App, f.Client, id, t.GetTask())
			}
		}
	}
	return f.reportStillRegistered(verdict)
}

// reportStillRegistered ends a watch that has failed.
func (f *Follower) reportStillRegistered(verdict string) error {
	f.Suggestf(f.Job.GetNamespace(), "\n%s. The job remains registered. Stop it with: %s %s\n", verdict, problem.Command("berth job stop"), f.Job.GetName())
	return &cli.ExitStatus{Code: cli.ExitError}
}

func (f *Follower) reportSuccess() error {
	namespace, name := f.Job.GetNamespace(), f.Job.GetName()
	switch paused, stopped := f.readiness.paused, f.readiness.stopped; {
	case IsBatch(f.Job):
		f.Suggestf(namespace, "Started. Follow its output with: %s -f %s\n", problem.Command("berth logs"), name)
	case len(paused) > 0:
		f.Printf("Applied, but %s is paused. Resume it with: berth alloc resume %s\n", cli.InstanceName(paused[0]), ui.ShortID(paused[0].GetId()))
	case len(stopped) > 0:
		f.Printf("Applied, but %s is stopped. Start it with: berth alloc poweron %s\n", cli.InstanceName(stopped[0]), ui.ShortID(stopped[0].GetId()))
	case f.readiness.health.GetState() == berthv1.JobWaiting && f.readiness.health.GetDesired() == 0:
		f.Suggestf(namespace, "Registered, but no instance runs: %s. For details, run: berth job status %s\n", ui.OneLine(f.readiness.health.GetReason()), name)
	case len(f.crashes.shown) > 0:
		f.Suggestf(namespace, "The deployment succeeded, but tasks exited during it. For details, run: %s %s\n", problem.Command("berth job status"), name)
	default:
		f.Suggestf(namespace, "Done. For details, run: %s %s\n", problem.Command("berth job status"), name)
	}
	return nil
}
