package plan

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// A panic can leave the fleet and the queue in any state. The loop therefore discards the entries
// that it has not proposed, waits for the others, and loads its state again, as a new leader does.
// The cause is set aside so that the panic does not repeat: a job fails its evaluation (failed.go),
// a node accepts no placements until it changes, and a request gets the error.

// recovery records the causes of panics, and outlives them.
type recovery struct {
	log *slog.Logger
	// suspect is what the loop is working on.
	suspect suspect
	// unsent is the batch of the current round, or nil.
	unsent   *batch
	failures map[jobKey]*failure
	// failedNodes holds the revisions at which nodes caused a panic, by node ID.
	failedNodes map[string]uint64
	// lastPause is the pause after the latest panic without a suspect, which happened at lastPanic.
	lastPause time.Duration
	lastPanic time.Time
}

// suspect is the input that a panic is attributed to. At most one field is set.
type suspect struct {
	job     *job
	node    *berthv1.Node
	request *request
}

// attribute calls f, and attributes a panic in it to s.
func (r *recovery) attribute(s suspect, f func()) {
	outer := r.suspect
	r.suspect = s
	f()
	r.suspect = outer // deliberately not deferred
}

// After a panic without a suspect, the loop pauses for a time that doubles between these bounds.
const minPanicPause, maxPanicPause = 100 * time.Millisecond, 10 * time.Second

// recoverFrom prepares the loop for loading its state again after a panic.
func (l *Loop) recoverFrom(ctx context.Context, cause error) {
	l.pipeline.await()
	l.inbox.abort(l.recovery.unsent, l.recovery.suspect.request, cause)
	clear(l.pending)
	clear(l.resizing)
	l.jobs = nil
	l.offers.external.Reset()
	l.recovery.setAside(ctx, l.view, cause)
}

// setAside keeps the suspect of a panic from causing it again.
func (r *recovery) setAside(ctx context.Context, view *state.View, cause error) {
	s := r.suspect
	r.suspect, r.unsent = suspect{}, nil
	maps.DeleteFunc(r.failures, func(key jobKey, _ *failure) bool {
		return view.Job(key.namespace, key.name) == nil && (s.job == nil || key != s.job.key)
	})
	switch {
	case s.job != nil:
		r.failJob(view, s.job.key, cause, time.Now())
	case s.node != nil:
		r.log.Error("a node caused a scheduler panic; it accepts no placements until it changes", "node", s.node.GetName(), "error", cause)
		r.failedNodes[s.node.GetId()] = s.node.GetModifyRevision()
	case s.request == nil:
		r.pause(ctx)
	}
}

// abort answers the request that panicked, and those whose entries were discarded. The
// others stay deferred. unsent and culprit may be nil.
func (in *inbox) abort(unsent *batch, culprit *request, cause error) {
	requests := in.deferred
	if unsent != nil {
		unsent.flush()
		for _, e := range unsent.full {
			requests = append(requests, e.request, e.registers)
		}
	}
	for _, r := range requests {
		switch {
		case r == nil:
		case r.registers != nil: // if the job panics again, its stored evaluation fails
			r.answer(errRegisterSeparately)
		case r == culprit:
			r.answer(cause)
		case r.outcome != nil:
			r.answer(problem.New(problem.Unavailable, "", "the scheduler discarded the request after an internal error").WithRemedy("try again"))
		}
	}
	in.deferred = slices.DeleteFunc(requests, func(r *request) bool { return r == nil || r.reply == nil })
}

// pause keeps a panic that recurs from using a whole CPU.
func (r *recovery) pause(ctx context.Context) {
	if time.Since(r.lastPanic) > 2*maxPanicPause {
		r.lastPause = 0
	}
	r.lastPause, r.lastPanic = min(max(2*r.lastPause, minPanicPause), maxPanicPause), time.Now()
	delay.Sleep(ctx, r.lastPause)
}

// publishDemand passes the device demand to the fleet. The demand combines all jobs and only ranks
// nodes, so after a panic the loop places without it.
func (l *Loop) publishDemand() {
	if panics.Catch(l.log, panics.Scheduler, func() { l.demand.publish(l.fleet) }) != nil {
		l.fleet.SetDemand(nil)
	}
}
