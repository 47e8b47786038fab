package backup

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// slots limits concurrency separately for each key. The zero value is ready to use.
type slots struct{ byKey sync.Map }

// acquire waits, in the order of the calls, until fewer than limit callers hold a key.
func (s *slots) acquire(ctx context.Context, key string, limit int64) (release func(), _ error) {
	stored, _ := s.byKey.LoadOrStore(key, semaphore.NewWeighted(limit))
	held, _ := stored.(*semaphore.Weighted)
	if err := held.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	return func() { held.Release(1) }, nil
}
