// Package replay plays a period of the history through the simulator, as it was and with a change
// (docs/operate/replay.md). It only reads the journal.
//
// It reduces the trace to units of work, groups them into the simulator's jobs, and measures the recorded and the
// simulated timelines with the same code.
package replay

import (
	"context"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/journal"
)

const (
	// These bound the memory of a replay. maxJobs also applies to batches, and maxInstances to dependencies between them.
	maxJobs       = 100_000
	maxInstances  = 500_000
	maxTraceBytes = 128 << 20
	// never is later than every time. All times are in ns since 1970.
	never = math.MaxInt64
)

// Request is a replay to compute.
type Request struct {
	Journal *journal.Journal
	// View is the current state.
	View *state.View
	// Since moves to the start of the history if that is later.
	Since, Until time.Time
	// Change has the nodes and projects to change. Its period is ignored.
	Change *berthv1.ReplayHistoryRequest
	// PastUse returns the past use at a time.
	PastUse func(at time.Time, halfLife time.Duration) (*queuepolicy.PastUse, error)
}

// period is a range of time without its end.
type period struct{ since, until int64 }

// Run returns the outcomes, without costs.
func Run(ctx context.Context, q Request) (*berthv1.HistoryReplay, error) {
	c, err := newChange(q.Change, q.View)
	if err != nil {
		return nil, err
	}
	w, err := read(ctx, q.Journal, period{q.Since.UnixNano(), q.Until.UnixNano()})
	if err != nil {
		return nil, err
	}
	past, err := w.pastUse(q.PastUse)
	if err != nil {
		return nil, err
	}
	unchanged, err := w.scenario()
	if err != nil {
		return nil, err
	}
	changed, err := c.apply(unchanged)
	if err != nil {
		return nil, err
	}
	rows := newRowOrder(w.projects, q.View)
	result := &berthv1.HistoryReplay{Since: timestamppb.New(timeOf(w.since)), Until: timestamppb.New(timeOf(w.until))}
	result.Recorded = unchanged.measure(unchanged.recorded(w.held), rows)
	simulated, err := unchanged.simulate(ctx, past)
	if err != nil {
		return nil, err
	}
	result.Unchanged = unchanged.measure(simulated, rows)
	if changed != nil {
		if simulated, err = changed.simulate(ctx, past); err != nil {
			return nil, err
		}
		result.Changed = changed.measure(simulated, rows)
	}
	if wait := result.GetRecorded().GetTotal().GetMeanWait().AsDuration(); wait >= time.Second {
		result.WaitError = new(result.GetUnchanged().GetTotal().GetMeanWait().AsDuration().Seconds()/wait.Seconds() - 1)
	}
	dropIdleProjects(result.GetRecorded(), result.GetUnchanged(), result.GetChanged())
	w.warnOf(simulated.invalid, "Jobs that this version cannot place, and that never start in a replay: %d.")
	result.Warnings = append(w.warnings, c.warnings(unchanged)...)
	return result, nil
}

// pastUse returns the past use at the start of the period, or nil if the queue never weighed it.
func (w *workload) pastUse(at func(time.Time, time.Duration) (*queuepolicy.PastUse, error)) (*queuepolicy.PastUse, error) {
	for _, c := range w.changes {
		if halfLife := c.Put.GetScheduler().EffectiveHalfLife(); halfLife > 0 {
			return at(timeOf(w.since), halfLife)
		}
	}
	return nil, nil
}

// warnOf adds a warning about n objects, if there are any. format has one %d.
func (w *workload) warnOf(n int, format string) {
	if n > 0 {
		w.warnings = append(w.warnings, fmt.Sprintf(format, n))
	}
}

func errTooLarge() error {
	return problem.New(problem.Exhausted, "since", "the replay has more than %d jobs, %d instances or %d MiB of records", maxJobs, maxInstances, maxTraceBytes>>20).
		WithRemedy("select a shorter period")
}

// timeOf returns the zero time for never.
func timeOf(ns int64) time.Time {
	if ns == never {
		return time.Time{}
	}
	return time.Unix(0, ns)
}
