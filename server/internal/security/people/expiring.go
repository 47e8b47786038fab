package people

import (
	"maps"
	"sync"
	"time"
)

// ceremonyTTL is how long a user has to answer a challenge or to register a second factor.
const ceremonyTTL = 10 * time.Minute

// expiring holds the state between two calls, in the leader's memory. After an election, the user
// starts again.
type expiring[T any] struct {
	mu    sync.Mutex
	items map[string]expiringItem[T]
}

type expiringItem[T any] struct {
	value T
	end   time.Time
}

func (e *expiring[T]) put(key string, value T) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.items == nil {
		e.items = map[string]expiringItem[T]{}
	}
	now := time.Now()
	maps.DeleteFunc(e.items, func(_ string, item expiringItem[T]) bool { return !item.end.After(now) })
	e.items[key] = expiringItem[T]{value, now.Add(ceremonyTTL)}
}

// take returns a value and deletes it.
func (e *expiring[T]) take(key string) (T, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	item := e.items[key]
	delete(e.items, key)
	return item.value, item.end.After(time.Now())
}
