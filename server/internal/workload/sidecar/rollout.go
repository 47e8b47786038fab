package sidecar

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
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
}

// Step starts the next updates unless the source is held or a job has failed, and returns the state
// of every affected job.
func (r *Rollout) Step(ctx context.Context, view *state.View, now time.Time) (all []*Progress, _ error) {
	var queue []*Progress
	updating, halted := 0, r.Held
	for job := range view.JobsFrom("", "") {
		p := r.inspect(view, job, now)
		if p == nil {
			continue
		}
		if p.State == resource.SidecarFailed && r.Proven {
			p.State = resource.SidecarBlocked
		}
		switch all = append(all, p); p.State {
		case resource.SidecarQueued:
			p.rank = r.rank(view, job)
			queue = append(queue, p)
		case resource.SidecarFailed:
			halted = true
		case resource.SidecarUpdating:
			if updating++; r.Resumed && !r.Held {
				if err := r.Writer.Evaluate(ctx, job); err != nil {
					return nil, err
				}
			}
		}
	}
	if halted {
		return all, nil
	}
	slices.SortStableFunc(queue, func(a, b *Progress) int { return cmp.Compare(a.rank, b.rank) })
	for _, p := range queue[:min(len(queue), maxWrites)] {
		if updating >= r.MaxParallel || updating > 0 && p.Job.IsParent() {
			break
		}
		if r.write(ctx, p, now); p.State == resource.SidecarUpdating {
			updating++
		}
	}
	return all, ctx.Err()
}

// rank orders the queue. Jobs in an unfinished update are first, so that a revert repairs them
// immediately. Parents are last, because only services can show that the tasks work.
func (r *Rollout) rank(view *state.View, job *berthv1.Job) int {
	if job.IsParent() {
		return 2
	}
	if job.GetUpdatedBy() == r.Name && r.follow(view, job, r.Start).State != resource.SidecarCurrent {
		return 0
	}
	return 1
}

func (r *Rollout) write(ctx context.Context, p *Progress, now time.Time) {
	key := state.JobKey(p.Job.GetNamespace(), p.Job.GetName())
	delete(r.Refusals, key)
	switch err := r.Writer.UpdateInjected(ctx, p.Job, r.Source); {
	case err == nil && p.Job.IsParent():
		p.State = resource.SidecarCurrent
	case err == nil:
		p.State = resource.SidecarUpdating
	case !problem.Is(err, problem.Conflict): // otherwise the next step sees the job's new version
		p.State, p.Reason = resource.SidecarBlocked, problem.From(err).Reason
		r.Refusals[key] = Refusal{p.Reason, p.Job.GetSpecRevision(), now.Add(refusalRetry)}
	}
}
