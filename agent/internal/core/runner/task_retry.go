package runner

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/startup"
	"github.com/berthd/berth/problem"
)

// A failed driver operation is retried after firstRetry, doubling up to maxRetry.
const (
	firstRetry = time.Second
	maxRetry   = 30 * time.Second
)

// driverOutageRetries is how often a start is retried while the driver is unhealthy, which takes about
// 90 s. Further failures count against the restart policy, so that the task can move to another node.
const driverOutageRetries = 7

// retryState tracks the consecutive failures of a task's current operation.
type retryState struct {
	failures   int
	backoff    *delay.Backoff
	lastReason string // the last reported failure, so that a repeat adds no event
	// failing reports whether failures is positive, for other goroutines.
	failing atomic.Bool
}

func (r *retryState) resetRetry() {
	r.failures, r.lastReason = 0, ""
	r.failing.Store(false)
	r.backoff.Reset()
}

// retry reports a failed operation and waits before the next attempt.
func (t *task) retry(ctx context.Context, operation string, err error) {
	t.retryWithEvent(ctx, "driver error", operation, err)
}

// retryWithEvent is retry with a custom event type.
func (t *task) retryWithEvent(ctx context.Context, kind, operation string, err error) {
	d := t.backoff.NextBackOff()
	t.failures++
	t.failing.Store(true)
	if reason := operation + ": " + err.Error(); reason != t.lastReason {
		t.lastReason = reason
		t.log.Warn("a task operation failed; retrying", "operation", operation, "error", err, "in", d, "while", startup.While(t.failing.Load))
		t.event(kind, reason)
		t.publish(false)
	}
	t.sleep(ctx, d)
}

// awaitDriver reports whether a start has failed because the driver is unhealthy, as while containerd
// restarts. If so, it waits before the next attempt.
func (t *task) awaitDriver(ctx context.Context, d drivers.Driver, operation string, cause error) bool {
	if !problem.Is(cause, problem.Unavailable) || t.failures >= driverOutageRetries {
		return false
	}
	probeCtx, cancel := context.WithTimeout(ctx, maxRetry)
	defer cancel()
	if info, err := d.Probe(probeCtx); err == nil && info.GetHealthy() {
		return false
	}
	t.retry(ctx, operation, cause)
	return true
}
