package discovery

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Subscription watches a set of topics and signals their changes.
type Subscription struct {
	// C signals that a topic may have changed.
	C <-chan struct{}

	c       chan struct{} // capacity 1
	catalog *Catalog
	topics  map[string]*berthv1.Topic // guarded by the catalog's lock
}

// Subscribe returns a subscription without topics. The caller must close it.
func (c *Catalog) Subscribe() *Subscription {
	s := &Subscription{c: make(chan struct{}, 1), catalog: c, topics: map[string]*berthv1.Topic{}}
	s.C = s.c
	return s
}

// Want replaces the set of watched topics.
func (s *Subscription) Want(topics []*berthv1.Topic) {
	c := s.catalog
	c.mu.Lock()
	defer c.mu.Unlock()
	wanted := make(map[string]*berthv1.Topic, len(topics))
	for _, spec := range topics {
		wanted[spec.Key()] = spec
		t := c.watch(spec)
		t.subscribers[s] = struct{}{}
	}
	for key := range s.topics {
		if wanted[key] == nil {
			s.release(key)
		}
	}
	s.topics = wanted
}

// Get returns a topic's data, or nil if none has arrived or the topic is not watched.
func (s *Subscription) Get(spec *berthv1.Topic) *berthv1.Known {
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	if t := s.catalog.topics[spec.Key()]; t != nil {
		return t.data
	}
	return nil
}

// Close ends the subscription.
func (s *Subscription) Close() {
	s.catalog.mu.Lock()
	defer s.catalog.mu.Unlock()
	for key := range s.topics {
		s.release(key)
	}
	s.topics = nil
}

// release unsubscribes from a topic. The caller holds the catalog's lock.
func (s *Subscription) release(key string) {
	if t := s.catalog.topics[key]; t != nil {
		delete(t.subscribers, s)
		t.lastUsed = s.catalog.now()
	}
}
