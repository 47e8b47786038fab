package plan

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/gc"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// This file preserves the public API of code that has moved to internal packages. The types are
// defined here rather than aliased, so that their identity is unchanged.

// Input is everything that Reconcile reads.
type Input reconcile.Input

// Status is a job's status with a human-readable reason.
type Status reconcile.Status

// Ask is one or more instances to be placed.
type Ask reconcile.Ask

// Result lists the changes that bring a job to its desired state. See reconcile.Result for its fields.
type Result struct {
	Changes    []*berthv1.AllocChange
	Asks       []Ask
	Reductions []*berthv1.Alloc
	Deployment *berthv1.Deployment
	Revert     *berthv1.Job
	Groups     []*berthv1.GroupOutcome
	Wake       time.Time
	Status     Status
	Rolling    bool
	Over       bool
	Held       int
}

// Reconcile compares a job with its allocations and returns the changes to make. It is pure.
func Reconcile(in Input) Result {
	r := reconcile.Reconcile(reconcile.Input(in))
	out := Result{
		Changes: r.Changes, Reductions: r.Reductions, Deployment: r.Deployment, Revert: r.Revert, Groups: r.Groups,
		Wake: r.Wake, Status: Status(r.Status), Rolling: r.Rolling, Over: r.Over, Held: r.Held,
	}
	for _, a := range r.Asks {
		out.Asks = append(out.Asks, Ask(a))
	}
	return out
}

// Keep holds the retention periods. Zero values select the defaults.
type Keep gc.Keep

// Garbage lists expired objects.
type Garbage gc.Garbage

// Facts returns the log entries that delete the objects.
func (g Garbage) Facts() []*berthv1.Collected { return gc.Garbage(g).Facts() }

// FindGarbage returns the objects whose retention has expired.
func FindGarbage(view *state.View, now time.Time, keep Keep) Garbage {
	return Garbage(gc.Find(view, now, gc.Keep(keep)))
}

// LargePages does nothing.
//
// Deprecated: The scheduler no longer requests huge pages for its indexes.
func LargePages(any) {}

// Revert returns a new job version that follows newest and has the spec of the older version to.
func Revert(newest, to *berthv1.Job) *berthv1.Job { return reconcile.Revert(newest, to) }

// Superseded returns a function that reports whether an allocation belongs to an earlier run of a
// batch job. Such allocations do not count towards the job's progress.
func Superseded(view *state.View, job *berthv1.Job) func(*berthv1.Alloc) bool {
	return reconcile.Superseded(job, func(v uint64) *berthv1.Job { return view.JobVersion(job.GetNamespace(), job.GetName(), v) })
}

// Retries reports whether a failed allocation will be replaced, now or after a delay.
func Retries(job *berthv1.Job, a *berthv1.Alloc, now time.Time) bool {
	return reconcile.Retries(job, a, now)
}
