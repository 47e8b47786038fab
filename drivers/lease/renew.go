package lease

import (
	"context"
	"errors"
	"time"
)

// Keep renews the lease until ctx is cancelled. It returns *Taken if another holder takes the
// lease; the directory must then no longer be used. onChange receives an error when the caller
// must stop using the directory, and nil when the caller may resume. The caller has a third of the
// term to stop.
func (l *Lease) Keep(ctx context.Context, onChange func(reason error)) error {
	period, limit := l.holder.interval(), l.holder.validity()
	renewed := make(chan error, 1)
	renewedAt := l.renewedAt
	var renewStart time.Duration
	valid, renewing := true, false
	errUnresponsive := errors.New("the storage is not responding")
	reason := errUnresponsive
	for {
		now := clock()
		if !renewing && now-renewStart >= period {
			renewing, renewStart = true, now
			// Renew blocks for as long as the storage hangs.
			go func() { renewed <- l.Renew() }()
		}
		if valid && now-renewedAt >= limit {
			valid = false
			onChange(reason)
		}
		select {
		case err := <-renewed:
			renewing = false
			var taken *Taken
			if errors.As(err, &taken) {
				return err
			}
			if reason = err; err == nil {
				renewedAt, reason = l.renewedAt, errUnresponsive
				if !valid {
					valid = true
					onChange(nil)
				}
			}
		case <-time.After(min(period, time.Second)): // the host may have been suspended
		case <-ctx.Done():
			return nil
		}
	}
}

// While renews the lease while do runs, and cancels do if the lease becomes invalid.
func (l *Lease) While(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	renewDone := make(chan struct{})
	renewCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer close(renewDone)
		onChange := func(reason error) {
			if reason != nil {
				cancel(reason)
			}
		}
		if err := l.Keep(renewCtx, onChange); err != nil {
			cancel(err)
		}
	}()
	err := do(ctx)
	stop()
	<-renewDone
	if cause := context.Cause(ctx); err != nil && cause != nil && ctx.Err() != nil {
		return cause
	}
	return err
}
