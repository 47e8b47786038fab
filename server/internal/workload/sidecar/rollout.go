package sidecar

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxWrites bounds the job versions that one step attempts.
	maxWrites = 100
	// refusalRetry is how long a job that admission refused is skipped.
	refusalRetry = time.Minute
)

// Writer writes job versions. It runs on the leader.
type Writer interface {
	// UpdateInjected admits and stores Source.Update of a job, unless the job has changed.
	UpdateInjected(ctx context.Context, job *berthv1.Job, source Source) error
	// CheckInjected passes the result of Source.Update through admission, and stores nothing.
	CheckInjected(ctx context.Context, updated *berthv1.Job, source Source) error
	// Evaluate makes the plan loop evaluate a job.
	Evaluate(ctx context.Context, job *berthv1.Job) error
}

// Rollout brings the tasks of one source up to date in all jobs. Its progress is derived from the
// jobs and their allocations, so a new leader continues it.
type Rollout struct {
	Source
	Writer Writer
	// MaxParallel is the number of jobs that are updated at a time.
	MaxParallel int
	// Deadline is how long a job without a deployment may make no progress.
	Deadline time.Duration
	// Start is when the rollout was started or resumed.
	Start time.Time
	// Settled is a revision at which no job was being updated, or 0. It saves reading allocations.
	Settled uint64
	// Proven is set if the tasks have completed a rollout before. A job that fails then only loses its turn.
	Proven bool
	// Resumed is set for the first step after a change of the source.
	Resumed bool
	// Refusals holds the jobs that admission has refused. The caller keeps it between steps.
	Refusals map[string]Refusal
	// Jobs holds the result of a step. The caller keeps it while Source, Deadline, Start and Proven are unchanged.
	Jobs *Tracker
}

// Refusal is the result of an attempt to update a job.
type Refusal struct {
	reason   string
	revision uint64
	until    time.Time
}

// Progress is the state of one job that the source affects.
type Progress struct {
	Job *berthv1.Job
	// State is one of the resource.Sidecar constants, except paused.
	State, Reason string

	rank int // position in the queue
	// polled is set if the state also depends on the time or on nodes. Every step then inspects the job.
	polled bool
}

// Step updates Jobs, and starts the next updates unless the source is held or a job has failed.
func (r *Rollout) Step(ctx context.Context, store *state.Store, now time.Time) error {
	r.Jobs.refresh(store, func(view *state.View, job *berthv1.Job) *Progress {
		p := r.inspect(view, job, now)
		switch {
		case p == nil:
		case p.State == workloadkind.SidecarQueued:
			p.rank = r.rank(view, job)
		case p.State == workloadkind.SidecarFailed && r.Proven:
			p.State = workloadkind.SidecarBlocked
		}
		return p
	})
	if r.Held {
		return nil
	}
	updating := r.Jobs.in(workloadkind.SidecarUpdating)
	if r.Resumed {
		for _, p := range slices.Collect(updating.All()) {
			if err := r.Writer.Evaluate(ctx, p.Job); err != nil {
				return err
			}
		}
	}
	if r.Jobs.in(workloadkind.SidecarFailed).Len() > 0 {
		return nil
	}
	for _, p := range r.Jobs.first(workloadkind.SidecarQueued, maxWrites) {
		if updating.Len() >= r.MaxParallel || updating.Len() > 0 && p.Job.IsParent() {
			break
		}
		r.Jobs.set(keyOf(p.Job), r.write(ctx, p.Job, now))
	}
	return ctx.Err()
}

// rank orders the queue. Jobs in an unfinished update are first, so that a revert repairs them
// immediately. Parents are last, because only services can show that the tasks work.
func (r *Rollout) rank(view *state.View, job *berthv1.Job) int {
	if job.IsParent() {
		return 2
	}
	if job.GetUpdatedBy() == r.Name && r.follow(view, job, r.Start).State != workloadkind.SidecarCurrent {
		return 0
	}
	return 1
}

// write updates a queued job, and returns its new state.
func (r *Rollout) write(ctx context.Context, job *berthv1.Job, now time.Time) *Progress {
	key, p := state.JobKey(job.GetNamespace(), job.GetName()), &Progress{Job: job, State: workloadkind.SidecarQueued, polled: true}
	delete(r.Refusals, key)
	switch err := r.Writer.UpdateInjected(ctx, job, r.Source); {
	case err == nil && job.IsParent():
		p.State = workloadkind.SidecarCurrent
	case err == nil:
		p.State = workloadkind.SidecarUpdating
	case !problem.Is(err, problem.Conflict): // otherwise the next step sees the job's new version
		p.State, p.Reason = workloadkind.SidecarBlocked, problem.From(err).Reason
		r.Refusals[key] = Refusal{p.Reason, job.GetSpecRevision(), now.Add(refusalRetry)}
	}
	return p
}
