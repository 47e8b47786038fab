package storage

import (
	"context"
	"sync"
)

// Locks is a set of mutexes, by key. The zero value is ready for use.
type Locks struct {
	held sync.Map // a channel that is closed on release, by key
}

// TryLock returns the function that releases a lock, or a channel that is closed when the lock is free.
func (l *Locks) TryLock(key string) (unlock func(), free <-chan struct{}) {
	done := make(chan struct{})
	if other, held := l.held.LoadOrStore(key, done); held {
		return nil, other.(chan struct{})
	}
	return func() {
		l.held.Delete(key)
		close(done)
	}, nil
}

// Lock waits for a lock, and returns the function that releases it.
func (l *Locks) Lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		unlock, free := l.TryLock(key)
		if unlock != nil {
			return unlock, nil
		}
		select {
		case <-free:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
