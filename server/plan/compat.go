package plan

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/plan/internal/gc"
	"github.com/berthd/berth/server/plan/internal/reconcile"
	"github.com/berthd/berth/server/state"
)

// Types of the reconciler.
type (
	// Input is everything that Reconcile reads.
	Input = reconcile.Input
	// Result lists the changes that bring a job to its desired state.
	Result = reconcile.Result
	// Status is a job's status with a human-readable reason.
	Status = reconcile.Status
	// Ask is one or more instances to be placed.
	Ask = reconcile.Ask
)

// Reconcile compares a job with its allocations and returns the changes to make. It is pure.
func Reconcile(in Input) Result { return reconcile.Reconcile(in) }

// Types of the garbage collector.
type (
	// Keep holds the retention periods. Zero values select the defaults.
	Keep = gc.Keep
	// Garbage lists expired objects.
	Garbage = gc.Garbage
)

// FindGarbage returns the objects whose retention has expired.
func FindGarbage(view *state.View, now time.Time, keep Keep) Garbage { return gc.Find(view, now, keep) }

// LargePages does nothing.
//
// Deprecated: The scheduler no longer requests huge pages for its indexes.
func LargePages(any) {}

// Revert returns the successor of newest that has the spec of the older version to.
func Revert(newest, to *berthv1.Job) *berthv1.Job { return reconcile.Revert(newest, to) }
