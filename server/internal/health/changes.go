package health

import (
	"context"
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// changes holds the times that tell a resource's normal transition from a fault. The state does not have them.
type changes struct {
	mu sync.Mutex
	// began is the start of this server's term as the leader, or zero.
	began time.Time
	times map[string]feature.ResourceTimes
}

// follow records the changes of resources until the term ends. It waits for events.
func (c *changes) follow(ctx context.Context, store *state.Store) {
	c.reset(time.Now())
	defer c.reset(time.Time{})
	controllers.Feed[struct{}]{
		Store: store, Tables: []state.Table{state.TableResources},
		All: func(*state.View, func(struct{})) {},
		Changed: func(change *state.Change, _ func(struct{})) {
			before, _ := change.Before().(*berthv1.Resource)
			after, _ := change.Item().(*berthv1.Resource)
			c.record(before, after)
		},
	}.Run(ctx, nil)
}

func (c *changes) reset(began time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.began, c.times = began, map[string]feature.ResourceTimes{}
}

// record notes a change. before is nil for a new resource, and after for a deleted one.
func (c *changes) record(before, after *berthv1.Resource) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if after == nil {
		delete(c.times, before.Ref().Key())
		return
	}
	t := c.times[after.Ref().Key()]
	if before != nil && before.GetGeneration() != after.GetGeneration() && len(after.GetFinalizers()) > 0 {
		t.SpecChanged = time.Now()
	}
	if after.Ready() {
		t.Unready = time.Time{}
	} else if before == nil || before.Ready() {
		t.Unready = time.Now()
	}
	if delete(c.times, after.Ref().Key()); t != (feature.ResourceTimes{}) {
		c.times[after.Ref().Key()] = t
	}
}

func (c *changes) of(r *berthv1.Resource) feature.ResourceTimes {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.times[r.Ref().Key()]
}

// leading returns how long this server has been the leader.
func (c *changes) leading() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.began.IsZero() {
		return 0
	}
	return time.Since(c.began)
}
