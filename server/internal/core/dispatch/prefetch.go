package dispatch

import (
	"sync"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// prefetches holds the prefetch orders in flight on this server's sessions. Each counts as work on
// its node, so that the node can read the images and their credentials.
type prefetches struct {
	mu     sync.Mutex
	byNode map[string]map[*prefetchEntry]struct{}
}

type prefetchEntry struct{ order *berthv1.PrefetchOrder }

// add records an order until remove is called. It ignores a nil order.
func (p *prefetches) add(nodeID string, order *berthv1.PrefetchOrder) (remove func()) {
	if order == nil {
		return func() {}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byNode == nil {
		p.byNode = map[string]map[*prefetchEntry]struct{}{}
	}
	if p.byNode[nodeID] == nil {
		p.byNode[nodeID] = map[*prefetchEntry]struct{}{}
	}
	entry := &prefetchEntry{order}
	p.byNode[nodeID][entry] = struct{}{}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if delete(p.byNode[nodeID], entry); len(p.byNode[nodeID]) == 0 {
			delete(p.byNode, nodeID)
		}
	}
}

func (p *prefetches) on(nodeID string) (orders []*berthv1.PrefetchOrder) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for entry := range p.byNode[nodeID] {
		orders = append(orders, entry.order)
	}
	return orders
}
