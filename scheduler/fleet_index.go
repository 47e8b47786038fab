package scheduler

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/gpu"
	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/topology"
)

// usageChanged records a change to a node's usage for the indexes.
func (f *Fleet) usageChanged(slot int32) {
	f.log(index.Change{Slot: slot})
	f.leaves.update(f, slot)
}

func (f *Fleet) log(change index.Change) {
	limit := max(maxChangeLog, len(f.nodes))
	f.usageLog.Add(change, limit)
	if f.gpus.Has(change.Slot) {
		hasFree := freeMilliGPUs(f.nodes[change.Slot].usage) > 0
		if hasFree || change.Static || f.freeGPUs.Has(change.Slot) { // otherwise the node still fits no GPU request
			f.gpuLog.Add(change, limit)
		}
		f.freeGPUs.Set(change.Slot, hasFree)
	}
}

// unindex removes a node from all indexes.
func (f *Fleet) unindex(slot int32) {
	for _, x := range f.indexes {
		if x != nil {
			x.Remove(slot)
		}
	}
	for _, x := range f.rated {
		x.nodes.Remove(slot)
	}
}

// indexFor returns the index that orders nodes as the group ranks them.
func (f *Fleet) indexFor(g *Group) *index.Index {
	if f.usesGPURatings(g) {
		return f.ratedIndex(g)
	}
	order := f.rankingOf(g)
	if f.indexes[order] == nil {
		f.indexes[order] = index.New(&indexSource{f: f, ranking: order}, &f.usageLog)
	}
	return f.indexes[order]
}

// CatchUp applies pending usage changes to the indexes, so that the next ask does not have to. It
// affects only latency. The per-shape GPU indexes are updated on use instead, because there may be
// many of them.
func (f *Fleet) CatchUp() {
	for _, x := range f.indexes {
		if x != nil {
			x.Sync()
		}
	}
}

// nodeIndex returns any index that covers all nodes.
func (f *Fleet) nodeIndex() *index.Index {
	for order := range f.indexes {
		if x := f.indexes[order]; x != nil {
			return x
		}
	}
	order := rankingOf(f.strategy)
	f.indexes[order] = index.New(&indexSource{f: f, ranking: order}, &f.usageLog)
	return f.indexes[order]
}

// indexSource implements index.Source for the fleet. If rated is set, nodes are ordered by their
// GPU ratings for that group. Otherwise they are ordered by ranking.
type indexSource struct {
	f       *Fleet
	ranking ranking
	rated   *Group
}

// Slots implements index.Source.
func (s *indexSource) Slots() int32 { return int32(len(s.f.nodes)) }

// Node implements index.Source. An index ordered by GPU ratings omits the nodes without GPUs.
func (s *indexSource) Node(slot int32) *berthv1.Node {
	if s.rated != nil && !s.f.gpus.Has(slot) {
		return nil
	}
	return s.f.nodes[slot].node
}

// Usage implements index.Source.
func (s *indexSource) Usage(slot int32) *topology.Usage { return s.f.nodes[slot].usage }

// Hash implements index.Source.
func (s *indexSource) Hash(slot int32) uint64 { return s.f.hashes[slot] }

// Key implements index.Source.
func (s *indexSource) Key(slot int32, free *index.Vector) (uint64, bool) {
	if s.rated != nil {
		key := s.f.rate(slot, s.rated)
		return key, key != gpu.Unrated
	}
	return s.ranking.keyWith(s.f.nodes[slot].usage, free), true
}
