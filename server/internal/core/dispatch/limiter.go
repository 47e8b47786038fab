package dispatch

import (
	"context"
	"time"
)

// batchLimiter is a fixed-window limiter that admits a number of batches per period and delays the
// rest. Delayed work is batched with later arrivals, because the fixed cost of a message or log
// entry exceeds the cost of its content.
type batchLimiter struct {
	limit       int
	period      time.Duration
	windowStart time.Time // start of the period
	admitted    int       // batches admitted in the current period
}

// delay returns how long pending work must wait, or 0 to proceed.
func (r *batchLimiter) delay(waiting int, now time.Time) time.Duration {
	if waiting == 0 {
		return 0
	}
	remaining := r.period - now.Sub(r.windowStart)
	if remaining <= 0 {
		r.windowStart, r.admitted = now, 0
	} else if r.admitted >= r.limit {
		return remaining
	}
	r.admitted += waiting
	return 0
}

// waitFor returns when c is signalled or a non-zero timeout expires.
func waitFor(ctx context.Context, c <-chan struct{}, timeout time.Duration) error {
	var expired <-chan time.Time
	if timeout > 0 {
		timer := time.NewTimer(timeout)
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-c:
	case <-expired:
	}
	return nil
}
