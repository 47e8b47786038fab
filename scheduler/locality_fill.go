package scheduler

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/internal/slotset"
	"github.com/berthd/berth/scheduler/topology"
)

// Empty nodes of one kind rank alike, so small jobs would end up under every switch and leave none for a gang.
// A small job that needs an empty node therefore takes it from the switch that has the fewest left.

// leaves counts the empty nodes under each leaf switch.
type leaves struct {
	changes uint64 // Fleet.changes when it was built
	column  *column
	slots   [][]int32 // by value ID
	vacant  []int32   // by value ID
	isEmpty slotset.Bitmap
}

// currentLeaves returns the counts. The first call after a static change visits every node.
func (f *Fleet) currentLeaves(col *column) *leaves {
	if l := f.leaves; l != nil && l.changes == f.changes && l.column == col {
		return l
	}
	l := &leaves{changes: f.changes, column: col, slots: make([][]int32, len(col.values)), vacant: make([]int32, len(col.values))}
	for slot := range int32(len(f.nodes)) {
		if value := col.ofSlot[slot]; value != 0 {
			l.slots[value] = append(l.slots[value], slot)
			l.update(f, slot)
		}
	}
	f.leaves = l
	return l
}

// update applies a change of a node's usage. l may be nil.
func (l *leaves) update(f *Fleet, slot int32) {
	if l == nil || l.changes != f.changes {
		return
	}
	if empty := !f.nodes[slot].usage.Used(); empty != l.isEmpty.Has(slot) {
		l.isEmpty.Set(slot, empty)
		l.vacant[l.column.ofSlot[slot]] += 2*int32(boolToUint(empty)) - 1
	}
}

// compare orders leaves by their empty nodes, the fewest first.
func (l *leaves) compare(a, b int32) int {
	if l.vacant[a] != l.vacant[b] {
		return cmp.Compare(l.vacant[a], l.vacant[b])
	}
	return cmp.Compare(l.column.values[a], l.column.values[b])
}

// fillsLeaves reports whether the group's instances prefer partly used switches. The instances of a service do not,
// because they would then fail together, unless it is a single one with GPUs.
func (g *Group) fillsLeaves() bool {
	return !g.avoidSelf || g.Count == 1 && g.shape.Floor[index.GPUs]+g.shape.Floor[index.Share] > 0
}

// inFullestLeaf returns the node to use instead of the best one: an equally good empty node under a fuller switch, or
// else that node itself.
func (r *nodeFinder) inFullestLeaf(slot int32) int32 {
	f := r.f
	if r.only != nil || f.nodes[slot].usage.Used() || !r.g.fillsLeaves() || f.rankingOf(r.g) == balanced {
		return slot
	}
	col := f.column(levelAttributes[switchLevel])
	if col.inUse < 2 || col.ofSlot[slot] == 0 {
		return slot
	}
	l, best := f.currentLeaves(col), slot
	for value := int32(1); int(value) < len(l.vacant); value++ {
		if l.vacant[value] > 0 && l.compare(value, col.ofSlot[best]) < 0 {
			if other := r.equivalentIn(l, value, slot); other != noSlot {
				best = other
			}
		}
	}
	return best
}

// equivalentIn returns an empty node of a leaf that suits the instance as well as another node does, or noSlot.
func (r *nodeFinder) equivalentIn(l *leaves, value, like int32) int32 {
	f, best := r.f, int32(noSlot)
	wanted, _ := r.scoreOf(like)
	for _, slot := range l.slots[value] {
		if !l.isEmpty.Has(slot) || !r.view.ok.Has(slot) || r.isExcluded(slot) || best != noSlot && f.hashes[slot] >= f.hashes[best] {
			continue
		}
		u := f.nodes[slot].usage
		if score, ok := r.scoreOf(slot); ok && score == wanted && sameKind(u, f.nodes[like].usage) && f.fitsOn(u, r.g) {
			best = slot
		}
	}
	return best
}

// sameKind reports whether two empty nodes have the same CPUs and devices. Their memory always differs a little.
func sameKind(a, b *topology.Usage) bool {
	return a.Machine() == b.Machine() || a.Sum().Milli == b.Sum().Milli &&
		slices.EqualFunc(a.Machine().Devices, b.Machine().Devices, func(x, y topology.Device) bool { return x.Kind == y.Kind && x.Model == y.Model })
}
