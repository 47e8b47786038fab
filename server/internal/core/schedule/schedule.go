// Package schedule launches scheduled jobs on the leader. Each scheduled time registers a child
// job.
//
// Each scheduled time runs exactly once, regardless of leader and clock changes. One log entry
// both creates the child and records the time, and the FSM ignores the entry unless the time is
// after the job's last_scheduled. A Runner therefore has no durable state. It is created when the
// server becomes the leader and discarded when the server loses leadership.
//
// child.go also builds the commands with which the API forces, dispatches and stops children.
package schedule

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/fsm"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

const (
	// pollInterval is how often a Runner checks whether the clock was changed by more than maxClockStep.
	pollInterval = 30 * time.Second
	maxClockStep = 100 * time.Millisecond
	// maxBackoff limits the delay after a failed proposal.
	maxBackoff = 5 * time.Second
	// maxConcurrentLaunches is the number of concurrent launches. Many jobs are due at midnight, and each entry
	// waits for a disk sync.
	maxConcurrentLaunches = 64
)

// Proposer commits log entries. The Store has applied the entry when Propose returns.
type Proposer interface {
	Propose(ctx context.Context, entry *berthv1.LogEntry) (fsm.Result, error)
}

// Runner launches due jobs during one term.
type Runner struct {
	// Admit, if set before Run, returns a child job as it may be launched. An error skips the run.
	Admit func(context.Context, *berthv1.Job) (*berthv1.Job, error)

	store    *state.Store
	proposer Proposer
	log      *slog.Logger
}

type jobKey struct{ namespace, name string }

// LogValue implements slog.LogValuer.
func (k jobKey) LogValue() slog.Value {
	return slog.GroupValue(slog.String("namespace", k.namespace), slog.String("job", k.name))
}

// scheduledJob is a scheduled job and its next run time, which is zero if there is none.
type scheduledJob struct {
	job   *berthv1.Job
	times *cron.Schedule
	next  time.Time
}

// New returns a Runner. Run starts it.
func New(store *state.Store, proposer Proposer, log *slog.Logger) *Runner {
	return &Runner{store: store, proposer: proposer, log: log}
}

// Run launches due jobs until ctx is done.
func (r *Runner) Run(ctx context.Context) error {
	feed := controllers.Feed[jobKey]{
		Store: r.store, Tables: []state.Table{state.TableSchedules},
		All: addAll,
		Changed: func(c *state.Change, add func(jobKey)) {
			before, _ := c.Before().(*berthv1.Job)
			after, _ := c.Item().(*berthv1.Job)
			if job := cmp.Or(after, before); before.GetSchedule() != nil || after.GetSchedule() != nil {
				add(jobKey{job.GetNamespace(), job.GetName()})
			}
		},
	}
	c := controller.Controller[jobKey]{
		Name: "schedules", Log: r.log, Panics: panics.Scheduler, Workers: maxConcurrentLaunches, MaxBackoff: maxBackoff,
		Reconcile: r.reconcile, Sources: []controller.Source[jobKey]{feed.Run, r.followClock},
	}
	c.Run(ctx)
	return ctx.Err()
}

func addAll(view *state.View, add func(jobKey)) {
	for job := range view.ScheduledJobs() {
		add(jobKey{job.GetNamespace(), job.GetName()})
	}
}

// followClock adds every job when the wall clock has moved against the monotonic clock of timers.
func (r *Runner) followClock(ctx context.Context, add func(jobKey)) {
	for since := time.Now(); ; {
		if delay.Sleep(ctx, pollInterval) != nil {
			return
		}
		if now := time.Now(); (now.Round(0).Sub(since.Round(0)) - now.Sub(since)).Abs() > maxClockStep {
			since = now
			addAll(r.store.View(), add)
		}
	}
}

// reconcile launches a job if it is due, and otherwise returns the time until it is.
func (r *Runner) reconcile(ctx context.Context, key jobKey) (time.Duration, error) {
	t, now := r.load(key), time.Now()
	switch {
	case t.next.IsZero():
		return 0, nil
	case t.next.After(now):
		return t.next.Sub(now), nil
	}
	if err := r.runJob(ctx, t, now); err != nil {
		return 0, fmt.Errorf("cannot launch a scheduled job: %w", err)
	}
	return pollInterval, nil // the launch changed the job, which queues it again
}

// load returns a job with its next time.
func (r *Runner) load(key jobKey) scheduledJob {
	job := r.store.View().Job(key.namespace, key.name)
	if job.GetSchedule() == nil || job.GetStopped() || job.GetSchedule().GetPaused() {
		return scheduledJob{}
	}
	times, err := parseSchedule(job)
	if err != nil {
		r.log.Warn("ignoring a job with an invalid schedule", "namespace", key.namespace, "job", key.name, "error", err)
		return scheduledJob{}
	}
	return scheduledJob{job: job, times: times, next: times.Next(lastScheduled(job))}
}

// runJob launches a job for its due times.
func (r *Runner) runJob(ctx context.Context, t scheduledJob, now time.Time) error {
	run, newest := due(t.times, t.job.GetSchedule().GetCatchUp(), lastScheduled(t.job), now)
	if now.Sub(t.next) > lateTolerance {
		r.log.Info("scheduled times were missed", "namespace", t.job.GetNamespace(), "job", t.job.GetName(),
			"since", t.next, "catch_up", t.job.GetSchedule().GetCatchUp(), "run", len(run))
	}
	for _, at := range run {
		if err := r.propose(ctx, r.runCommands(ctx, t.job, at, now)); err != nil {
			return err
		}
	}
	if len(run) == 0 && !newest.IsZero() {
		return r.propose(ctx, []*berthv1.ScheduleRun{skipCommand(t.job, newest, "missed: the cluster had no leader at that time, and catch_up is \"none\"")})
	}
	return nil
}

// skipCommand returns the command that skips a scheduled time, with the reason.
func skipCommand(job *berthv1.Job, at time.Time, reason string) *berthv1.ScheduleRun {
	return &berthv1.ScheduleRun{Namespace: job.GetNamespace(), Job: job.GetName(), Time: timestamppb.New(at), Skipped: reason}
}

// runCommands returns the commands for one scheduled time, applying the overlap policy.
func (r *Runner) runCommands(ctx context.Context, job *berthv1.Job, at, now time.Time) []*berthv1.ScheduleRun {
	view := r.store.View()
	child := Scheduled(job, at)
	log := r.log.With("namespace", job.GetNamespace(), "job", job.GetName(), "time", at)
	if view.Job(child.GetNamespace(), child.GetName()) != nil {
		log.Warn("skipping a scheduled run because a job with its name exists", "name", child.GetName())
		return []*berthv1.ScheduleRun{skipCommand(job, at, "job "+child.GetName()+" already exists")}
	}
	running := Running(view, job)
	if job.GetSchedule().GetOverlap() == "skip" && len(running) > 0 {
		log.Info("skipping a scheduled run because the previous run is still active", "running", running[0].GetName())
		return []*berthv1.ScheduleRun{skipCommand(job, at, "the previous run, "+running[0].GetName()+", was still active")}
	}
	commands := Replace(job, running, now)
	last := commands[len(commands)-1]
	if err := checkJobCount(view, job.GetNamespace()); err != nil && len(last.GetReplaced()) == 0 {
		log.Info("skipping a scheduled run because the namespace has reached its limit of jobs")
		return []*berthv1.ScheduleRun{skipCommand(job, at, problem.From(err).Reason)}
	}
	if r.Admit != nil {
		var err error
		if child, err = r.Admit(ctx, child); err != nil {
			log.Warn("skipping a scheduled run because it was refused", "error", err)
			return []*berthv1.ScheduleRun{skipCommand(job, at, problem.From(err).Reason)}
		}
	}
	last.Time, last.Child, last.Evaluation = timestamppb.New(at), child, NewEvaluation(child, uuid.NewString(), now)
	return commands
}

// checkJobCount refuses one more job in a namespace. A scheduled run has no caller, so the default
// limits apply to it.
func checkJobCount(view *state.View, namespace string) error {
	limit := securitykind.MaxCount(projectpolicy.Of(view, namespace).Limits(projectpolicy.Tenant), "job")
	return resourcerules.CheckCount(securitykind.CountedJobs(view.Jobs(namespace, "")), limit, "job", namespace)
}

// Replace returns the commands that start another run of a scheduled job, stopping active runs if
// its overlap policy requires. The caller adds the child to the last command.
func Replace(job *berthv1.Job, running []*berthv1.Job, now time.Time) []*berthv1.ScheduleRun {
	if job.GetSchedule().GetOverlap() == "replace" {
		running = slices.DeleteFunc(running, (*berthv1.Job).GetStopped)
		if commands := StopFacts(running, uuid.NewString, now); len(commands) > 0 {
			return commands
		}
	}
	return []*berthv1.ScheduleRun{{Namespace: job.GetNamespace(), Job: job.GetName()}}
}

// Running returns a job's active children, newest first.
func Running(view *state.View, job *berthv1.Job) (running []*berthv1.Job) {
	for child := range view.Children(job.GetNamespace(), job.GetName()) {
		if child.GetStatus() != berthv1.Job_dead {
			running = append(running, child)
		}
	}
	return running
}

func (r *Runner) propose(ctx context.Context, commands []*berthv1.ScheduleRun) error {
	for _, command := range commands {
		err := controllers.Commit(ctx, r.proposer.Propose, func(e *berthv1.LogEntry) {
			e.Fact = &berthv1.LogEntry_ScheduleRun{ScheduleRun: command}
		})
		if err != nil {
			return err
		}
	}
	return nil
}
