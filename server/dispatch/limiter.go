package dispatch

import (
	"context"
	"time"
)

// batchLimiter is a fixed-window limiter that admits a number of batches per period and delays the rest.
// Delayed work is batched with later arrivals, because messages and entries cost more than their
// content.
type batchLimiter struct {
	maxRegistrations int
	period           time.Duration
	began            time.Time // start of the period
	gone             int       // batches admitted in it
}

// pause returns how long pending work must wait, or 0 to proceed.
func (r *batchLimiter) pause(waiting int, now time.Time) time.Duration {
	if waiting == 0 {
		return 0
	}
	left := r.period - now.Sub(r.began)
	if left <= 0 {
		r.began, r.gone = now, 0
	} else if r.gone >= r.maxRegistrations {
		return left
	}
	r.gone += waiting
	return 0
}

// waitFor returns when c is signalled or a non-zero timeout expires.
func waitFor(ctx context.Context, c <-chan struct{}, atMost time.Duration) error {
	var over <-chan time.Time
	if atMost > 0 {
		timer := time.NewTimer(atMost)
		defer timer.Stop()
		over = timer.C
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-c:
	case <-over:
	}
	return nil
}
