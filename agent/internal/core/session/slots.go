package session

import (
	"sync"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxStreams limits the concurrent streams to one namespace's allocations, and those that name no allocation.
	maxStreams = 64
	// maxAllocStreams limits the streams to the allocations of all namespaces.
	maxAllocStreams = 512
)

// streamSlots counts open streams, so that one tenant cannot take those of others.
type streamSlots struct {
	mu    sync.Mutex
	open  map[string]int // by namespace
	total int
}

// take counts a stream to an allocation of a namespace, or to the node itself if namespace is empty.
func (s *streamSlots) take(namespace string) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var limit int
	var scope string
	switch {
	case namespace == "" && s.open[""] >= maxStreams:
		limit = maxStreams
	case s.open[namespace] >= maxStreams:
		limit, scope = maxStreams, " per namespace"
	case namespace != "" && s.total-s.open[""] >= maxAllocStreams:
		limit = maxAllocStreams
	}
	if limit > 0 {
		return nil, problem.New(problem.Exhausted, "", "the node has reached its limit of %d streams%s", limit, scope).WithRemedy("try again later")
	}
	if s.open == nil {
		s.open = map[string]int{}
	}
	s.open[namespace]++
	s.total++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.total--
		if s.open[namespace]--; s.open[namespace] == 0 {
			delete(s.open, namespace)
		}
	}, nil
}

// allocOf returns the ID of the allocation that an order names, or "".
func allocOf(order *berthv1.StreamOrder) string {
	m := order.ProtoReflect()
	if field := m.WhichOneof(m.Descriptor().Oneofs().ByName("order")); field != nil {
		if q, ok := m.Get(field).Message().Interface().(interface{ GetAllocId() string }); ok {
			return q.GetAllocId()
		}
	}
	return ""
}

// takeSlot counts the stream of an order. Drains take no slot, so that users' streams cannot make a stopping
// instance lose requests. Tunnels have their own limits.
func (s *session) takeSlot(order *berthv1.StreamOrder) (release func(), err error) {
	if order.GetDrain() != nil || order.GetTunnel() != nil {
		return func() {}, nil
	}
	var namespace string
	if id := allocOf(order); id != "" && s.c.cfg.NamespaceOf != nil {
		namespace = s.c.cfg.NamespaceOf(id)
	}
	return s.slots.take(namespace)
}
