// Package resources holds the resources that the node needs, and feeds them to the agent's
// controllers.
//
// An update is stored before any controller sees it, so a restarted agent has its resources without
// a server. An agent that has lost its store reconciles nothing until a server has sent the complete
// set, because a missing resource would otherwise look deleted.
package resources

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	_ "github.com/berthd/berth/internal/core/kinds" // registers the kinds
	"github.com/berthd/berth/internal/lib/controller"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Store persists resources. *store.Store implements it.
type Store interface {
	Resources() (all []*berthv1.Resource, known bool, err error)
	SaveResources(changed []*berthv1.Resource, removed []*berthv1.ResourceRef) error
}

// Cache holds the node's resources. It is safe for concurrent use, except that calls of Apply must
// not overlap.
type Cache struct {
	store Store
	known chan struct{} // closed once the cache has held a complete set

	mu       sync.Mutex
	all      map[string]*berthv1.Resource // by ResourceRef.Key; only Apply writes it
	watchers map[*watcher]struct{}
}

type watcher struct {
	kind string
	add  func(controller.Key)
}

func (w *watcher) notify(ref *berthv1.ResourceRef) {
	if ref.GetKind() == w.kind {
		w.add(controller.Key{Namespace: ref.GetNamespace(), Name: ref.GetName()})
	}
}

// Load returns a cache with the stored resources.
func Load(store Store) (*Cache, error) {
	stored, known, err := store.Resources()
	if err != nil {
		return nil, fmt.Errorf("loading resources: %w", err)
	}
	c := &Cache{store: store, known: make(chan struct{}), all: map[string]*berthv1.Resource{}, watchers: map[*watcher]struct{}{}}
	for _, r := range stored {
		c.all[r.Ref().Key()] = r
	}
	if known {
		close(c.known)
	}
	return c, nil
}

// Get returns a resource, or nil. The caller must not modify it.
func (c *Cache) Get(ref *berthv1.ResourceRef) *berthv1.Resource {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all[ref.Key()]
}

// Apply stores an update from a server, and then queues the resources that have changed.
func (c *Cache) Apply(u *berthv1.ResourceUpdate) error {
	changed, removed := c.diff(u)
	known := false
	select {
	case <-c.known:
		known = true
	default:
	}
	if known && len(changed)+len(removed) == 0 {
		return nil
	}
	if err := c.store.SaveResources(changed, removed); err != nil {
		return fmt.Errorf("storing resources: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	notify := func(ref *berthv1.ResourceRef) {
		for w := range c.watchers {
			w.notify(ref)
		}
	}
	for _, r := range changed {
		c.all[r.Ref().Key()] = r
		notify(r.Ref())
	}
	for _, ref := range removed {
		delete(c.all, ref.Key())
		notify(ref)
	}
	if !known {
		close(c.known)
	}
	return nil
}

// diff returns what an update changes, so that a reconnection writes and reconciles nothing.
func (c *Cache) diff(u *berthv1.ResourceUpdate) (changed []*berthv1.Resource, removed []*berthv1.ResourceRef) {
	listed := map[string]bool{}
	for _, r := range u.GetResources() {
		key := r.Ref().Key()
		if listed[key] = true; !proto.Equal(c.all[key], r) {
			changed = append(changed, r)
		}
	}
	if !u.GetComplete() {
		return changed, slices.DeleteFunc(slices.Clone(u.GetRemoved()), func(ref *berthv1.ResourceRef) bool { return c.all[ref.Key()] == nil })
	}
	for key, r := range c.all {
		if !listed[key] {
			removed = append(removed, r.Ref())
		}
	}
	return changed, removed
}

// Source returns a source of the node's resources of a kind. Its add must not block or call the cache.
func (c *Cache) Source(kind string) controller.Source[controller.Key] {
	return func(ctx context.Context, add func(controller.Key)) {
		w := &watcher{kind, add}
		c.mu.Lock()
		c.watchers[w] = struct{}{}
		for _, r := range c.all {
			w.notify(r.Ref())
		}
		c.mu.Unlock()
		<-ctx.Done()
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.watchers, w)
	}
}
