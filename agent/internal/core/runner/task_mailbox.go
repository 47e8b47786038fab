package runner

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/problem"
)

// mailbox holds a task's desired state and the requests that its goroutine has not handled yet. mu
// guards all fields except wake.
type mailbox struct {
	mu sync.Mutex

	// The group's directive.
	hold       bool // the task may not start yet
	rest       bool // the task must exit, and is held
	stop       bool
	stopReason string
	stopAt     time.Time // end of the shutdown_delay
	stopTimes  stopTimes

	// Pending requests. The task's goroutine clears them when it handles them.
	giveUp      string // reason to fail the task permanently
	giveUpEvent string // type of the event that records giveUp
	restart     string // reason to restart the task
	liveness    livenessFailure
	diskKill    diskKill
	conditions  []drivers.Condition // driver reports that are not in the record yet
	outgoing    *outgoingMigration

	// Best-effort work.
	throttleMilli uint32 // CPU limit; 0 means none
	kill          bool   // stop without the kill timeout

	// In-place updates.
	outdated   bool      // the driver lacks the latest grant or job version
	updateAt   time.Time // earliest time to retry an update
	sharedCPUs string    // CPU list, for a task without exclusive cores

	wakes      uint64             // counts wake-ups, so that none is missed
	wake       chan struct{}      // capacity 1
	cancel     context.CancelFunc // cancels the current operation; nil if it cannot be cancelled
	stopOnly   bool               // only a stop cancels the current operation
	onDiskKill func()             // called with mu held when diskKill is set; nil unless the task is stopping gracefully
}

// updateAndWake changes the task's desired state under mu, and wakes its goroutine.
func (b *mailbox) updateAndWake(change func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change()
	b.wakes++
	if b.cancel != nil && (!b.stopOnly || b.stop || b.giveUp != "") {
		b.cancel()
	}
	wake.Signal(b.wake)
}

// applyDirective applies the group's directive. A stop is irreversible, and takes effect after delay.
func (b *mailbox) applyDirective(d directive, delay time.Duration) {
	b.mu.Lock()
	same := b.hold == d.hold && b.rest == d.rest && (b.stop || d.stop == "")
	b.mu.Unlock()
	if same {
		return
	}
	b.updateAndWake(func() {
		b.hold, b.rest = d.hold, d.rest
		if d.stop != "" && !b.stop {
			b.stop, b.stopReason, b.stopAt = true, d.stop, time.Now()
			if delay > 0 {
				b.stopTimes.own = notAfter(b.stopTimes.own, b.stopAt)
				b.stopAt = b.stopTimes.own.Add(delay)
			}
		}
	})
}

// failLiveness stops the task and applies its restart policy as for a failure.
func (b *mailbox) failLiveness(reason string, runStart time.Time) {
	b.updateAndWake(func() { b.liveness = livenessFailure{reason: reason, runStart: runStart} })
}

// interruptible returns a context that is cancelled by any new request or, if stopOnly is set,
// only by a stop request. wakes is the wake-up count at the time when the operation was chosen.
func (b *mailbox) interruptible(ctx context.Context, wakes uint64, stopOnly bool) (context.Context, func()) {
	opCtx, cancel := context.WithCancel(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cancel, b.stopOnly = cancel, stopOnly
	if b.wakes != wakes && (!stopOnly || b.stop || b.giveUp != "") {
		cancel()
	}
	return opCtx, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.cancel = nil
		cancel()
	}
}

// sleep waits for a wake-up, for at most d.
func (b *mailbox) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-b.wake:
	case <-timer.C:
	}
}

// stopTimes records when the group and the task were ordered to stop, or zero.
type stopTimes struct{ group, own time.Time }

// notAfter returns a stored start time, or now if it is unset or in the future.
func notAfter(start, now time.Time) time.Time {
	if start.IsZero() || start.After(now) {
		return now
	}
	return start
}

// livenessFailure is a failed liveness check.
type livenessFailure struct {
	reason   string
	runStart time.Time // start time of the run that failed the check
}

// wasCancelled reports whether an operation was cancelled by a mailbox request or by the agent's
// shutdown.
func wasCancelled(ctx context.Context, err error) bool {
	return ctx.Err() != nil && (errors.Is(err, ctx.Err()) || problem.Is(err, problem.Canceled) || problem.Is(err, problem.Timeout))
}
