package feature

import (
	"context"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Operation is a set of the ways in which a job version is created or work is added.
type Operation uint8

// The operations.
const (
	OpSubmit    Operation = 1 << iota // run, apply, plan and restore
	OpRevert                          // a revert to a stored version
	OpLaunch                          // a dispatch, a forced run or a maintenance's run, which copies the parent's admitted spec
	OpScale                           // a user raises a count
	OpAutoscale                       // the autoscaler raises a count
	OpInject                          // a controller updates the injected tasks of a stored job

	OpAny = ^Operation(0)
)

// Submission is a canonical job on its way through admission.
type Submission struct {
	Op Operation
	// DryRun is set if the job is only planned.
	DryRun bool
	View   *state.View
	// Job is shared, so a step that changes it replaces it with a copy.
	Job *berthv1.Job
	// Sent is the job as the client wrote it. It is set for OpSubmit.
	Sent *berthv1.Job
	// Owner is the resource that builds the job, as in Job.owner. It is empty for a user's job.
	Owner string
	// Reviewed replaces Job for webhooks, if the owner's job omits something that they must see.
	Reviewed *berthv1.Job
	// Volumes are those that the owner will create for Job. Restores is set if they bring back earlier data.
	Volumes  []*berthv1.Volume
	Restores bool
	// Unwritten is the job's previous definition, if the owner has not stored any version yet.
	Unwritten *berthv1.Job
	// Rehearsal is nil unless View has the effects of earlier dry runs.
	Rehearsal *Rehearsal
	// Source is the source whose injected tasks are updated. It is set for OpInject.
	Source string
	// Renew lists the sources whose tasks in the stored version admission has refused.
	Renew    []string
	Warnings []string
}

// Stored returns the job's current version, or nil.
func (s *Submission) Stored() *berthv1.Job { return s.View.Job(s.Job.GetNamespace(), s.Job.GetName()) }

// StepFunc refuses or changes a submission. It runs on the leader before the log entry is
// proposed, and may use the network.
type StepFunc func(ctx context.Context, s *Submission) error

// Refusing returns a step that never changes the job.
func Refusing(f func(*state.View, *berthv1.Job) error) StepFunc {
	return func(_ context.Context, s *Submission) error { return f(s.View, s.Job) }
}

// Changing returns a step that replaces the job with the result of f.
func Changing(f func(context.Context, *state.View, *berthv1.Job) (*berthv1.Job, error)) StepFunc {
	return func(ctx context.Context, s *Submission) error {
		job, err := f(ctx, s.View, s.Job)
		if err == nil {
			s.Job = job
		}
		return err
	}
}

// FirstCause returns one of several refusals, for places that store a single reason.
func FirstCause(err error) error {
	if p := problem.From(err); p != nil && len(p.Causes) > 0 {
		return p.Causes[0]
	}
	return err
}

// Phase orders the steps of admission. Within a phase, the core's steps run first, and then those of
// the features in the order of their list.
type Phase int

// The phases. Steps that change the job precede those that apply policy to it.
const (
	Prepare  Phase = iota // authorize the job as sent, and apply the cluster's defaults
	Inject                // add tasks
	Validate              // check and resolve references
	Limit                 // apply the namespace's limits, without blocking: an automatic revert runs these steps in the plan loop
	Policy                // apply the operators' policies, which may pin images
	Review                // ask other services about the final job
	Finish
)

// Step is a step of admission, with the operations that it applies to.
type Step struct {
	Phase Phase
	On    Operation
	Run   StepFunc
}
