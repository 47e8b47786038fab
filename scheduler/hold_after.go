package scheduler

import (
	"slices"
	"time"
)

// HoldAfter holds the capacity of a running job for the asks of a gang that is to follow it. It
// returns nil unless the gang fits on that job's nodes and must wait for at least one of its
// allocations per instance. The hold must not be renewed. HoldAfter visits every allocation.
func (f *Fleet) HoldAfter(running GroupKey, asks []*Ask, holdersOn func(nodeID string) []Holder, now time.Time) *Hold {
	var slots []int32
	holders := map[string][]Holder{}
	for slot, n := range f.nodes {
		if n.node == nil {
			continue
		}
		id := n.node.GetId()
		for _, h := range holdersOn(id) {
			if h.Alloc.GetJob() == running.Job && h.Alloc.GetNamespace() == running.Namespace {
				holders[id] = append(holders[id], h)
			}
		}
		if len(holders[id]) > 0 {
			slots = append(slots, int32(slot))
		}
	}
	if len(slots) == 0 {
		return nil
	}
	confined, instances := slices.Clone(asks), 0
	for i := range asks {
		ask := *asks[i]
		ask.within, confined[i] = slots, &ask
		instances += ask.wanted()
	}
	h := f.planHold(confined, func(nodeID string) []Holder { return holders[nodeID] }, now)
	if h.Waiting() < instances {
		return nil
	}
	h.install()
	return h
}
