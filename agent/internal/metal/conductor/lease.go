package conductor

import (
	"context"
	"sync"
	"time"
)

// lease is the conductor's permission to act. An unbroken period of validity is a term.
type lease struct {
	mu          sync.Mutex
	until       time.Time
	term        context.Context // nil before the first term
	endTerm     context.CancelFunc
	timer       *time.Timer
	termStarted chan struct{} // closed and replaced when a term begins
}

func newLease() *lease { return &lease{termStarted: make(chan struct{})} }

// extend makes the lease valid until a time. If it had expired, a new term begins.
func (l *lease) extend(ctx context.Context, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	unbroken := l.timer != nil && l.timer.Stop()
	if unbroken && !time.Now().Before(l.until) { // the timer is overdue
		l.endTerm()
		unbroken = false
	}
	if !unbroken {
		l.term, l.endTerm = context.WithCancel(ctx)
		close(l.termStarted)
		l.termStarted = make(chan struct{})
	}
	l.until, l.timer = until, time.AfterFunc(time.Until(until), l.endTerm)
}

func (l *lease) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
		l.endTerm()
	}
}

// current returns a context that is cancelled when the lease expires, or nil if it is not valid.
// It reads the clock because a process that was frozen may run before its timers fire.
func (l *lease) current() context.Context {
	term, _ := l.state()
	return term
}

func (l *lease) state() (term context.Context, started <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term != nil && !time.Now().Before(l.until) {
		l.endTerm()
	}
	if l.term == nil || l.term.Err() != nil {
		return nil, l.termStarted
	}
	return l.term, l.termStarted
}

// wait blocks until the lease is valid and returns its term, or nil if ctx is cancelled.
func (l *lease) wait(ctx context.Context) context.Context {
	for ctx.Err() == nil {
		term, started := l.state()
		if term != nil {
			return term
		}
		select {
		case <-started:
		case <-ctx.Done():
		}
	}
	return nil
}

// check ends the current term if the lease has expired, and returns the error of ctx, which
// derives from a term. It is called immediately before every action on a machine.
func (l *lease) check(ctx context.Context) error {
	l.state()
	return ctx.Err()
}
