package lease

import (
	"context"
	"errors"
	"time"
)

// Keep renews the lease until ctx is cancelled. It returns *Taken if another holder takes the
// lease; the directory must then no longer be used. onChange receives an error when use must
// pause, and nil when it may resume. It has a third of the term to stop all use.
func (l *Lease) Keep(ctx context.Context, onChange func(why error)) error {
	period, limit := l.me.pulse(), l.me.limit()
	renewed := make(chan error, 1)
	at := l.at
	var asked time.Duration
	holds, asking := true, false
	failed := errors.New("the storage is not responding")
	why := failed
	for {
		now := clock()
		if !asking && now-asked >= period {
			asking, asked = true, now
			// Renew blocks for as long as the storage hangs.
			go func() { renewed <- l.Renew() }()
		}
		if holds && now-at >= limit {
			holds = false
			onChange(why)
		}
		select {
		case err := <-renewed:
			asking = false
			var taken *Taken
			if errors.As(err, &taken) {
				return err
			}
			if why = err; err == nil {
				at, why = l.at, failed
				if !holds {
					holds = true
					onChange(nil)
				}
			}
		case <-time.After(min(period, time.Second)): // the host may have been suspended
		case <-ctx.Done():
			return nil
		}
	}
}

// While keeps the lease while do runs, and cancels do if the lease becomes invalid.
func (l *Lease) While(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	keptGenerations := make(chan struct{})
	keeping, stop := context.WithCancel(context.WithoutCancel(ctx))
	go func() {
		defer close(keptGenerations)
		lost := func(why error) {
			if why != nil {
				cancel(why)
			}
		}
		if err := l.Keep(keeping, lost); err != nil {
			cancel(err)
		}
	}()
	err := do(ctx)
	stop()
	<-keptGenerations
	if lost := context.Cause(ctx); err != nil && lost != nil && ctx.Err() != nil {
		return lost
	}
	return err
}
