// Package discovery caches cluster data on the agent: service instances, nodes by name and
// address, and variables. The servers send each topic over the session when it is first requested,
// and again after every change.
//
// Cached data stays available while no server is reachable. A topic is watched while it has a
// subscriber or was looked up recently. The DNS responder and templates read the cache.
package discovery

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// watchTTL is how long a topic is watched after its last lookup.
	watchTTL = 10 * time.Minute
	// maxTopics limits the watched topics, and equals the servers' limit. The least recently used
	// topic is evicted first, and subscribed topics never are.
	maxTopics = 512
)

// Catalog is the cache. Create one with New.
type Catalog struct {
	now func() time.Time

	mu      sync.Mutex
	topics  map[string]*topic
	changed chan struct{} // capacity 1; signals that Topics has changed
}

// topic is one watched topic.
type topic struct {
	spec        *berthv1.Topic
	data        *berthv1.Known // nil until the first response
	lastUsed    time.Time      // time of the last lookup
	subscribers map[*Subscription]struct{}
	received    chan struct{} // closed when data is first set
}

// New returns an empty catalog.
func New() *Catalog {
	return &Catalog{now: time.Now, topics: map[string]*topic{}, changed: make(chan struct{}, 1)}
}

// Changed signals that the result of Topics has changed.
func (c *Catalog) Changed() <-chan struct{} { return c.changed }

// Topics evicts unused topics and returns the others in no particular order.
func (c *Catalog) Topics() []*berthv1.Topic {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evict()
	all := make([]*berthv1.Topic, 0, len(c.topics))
	for _, t := range c.topics {
		all = append(all, t.spec)
	}
	return all
}

// evict evicts expired topics, and the least recently used ones beyond maxTopics.
func (c *Catalog) evict() {
	var idle []*topic
	for _, t := range c.topics {
		if len(t.subscribers) == 0 {
			idle = append(idle, t)
		}
	}
	slices.SortFunc(idle, func(a, b *topic) int { return a.lastUsed.Compare(b.lastUsed) })
	for _, t := range idle {
		if len(c.topics) > maxTopics || c.now().Sub(t.lastUsed) > watchTTL {
			delete(c.topics, t.spec.Key())
		}
	}
}

// Know stores a server's data for a topic. Topics that are not watched are ignored.
func (c *Catalog) Know(k *berthv1.Known) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.topics[k.GetTopic().Key()]
	if t == nil {
		return
	}
	if t.data == nil {
		close(t.received)
	}
	t.data = k
	for s := range t.subscribers {
		s.notify()
	}
}

// watch returns a topic and starts watching it.
func (c *Catalog) watch(spec *berthv1.Topic) *topic {
	key := spec.Key()
	t := c.topics[key]
	if t == nil {
		t = &topic{spec: spec, subscribers: map[*Subscription]struct{}{}, received: make(chan struct{})}
		c.topics[key] = t
		t.lastUsed = c.now()
		c.evict()
		c.notify()
	}
	t.lastUsed = c.now()
	return t
}

func (c *Catalog) notify() {
	select {
	case c.changed <- struct{}{}:
	default:
	}
}

// Lookup returns a topic's data, and waits for the servers if the topic is new. It returns
// Unavailable if ctx is cancelled first.
func (c *Catalog) Lookup(ctx context.Context, spec *berthv1.Topic) (*berthv1.Known, error) {
	c.mu.Lock()
	t := c.watch(spec)
	c.mu.Unlock()
	select {
	case <-t.received:
	default:
		select {
		case <-t.received:
		case <-ctx.Done():
			return nil, problem.New(problem.Unavailable, spec.Key(), "no server has responded yet")
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return t.data, nil
}
