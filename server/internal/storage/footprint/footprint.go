// Package footprint computes the space that a volume takes in storage pools. Package state keeps the sums,
// and package volumerules applies the limits. A volume may be nil.
package footprint

import (
	"iter"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Place is a pool, and for a local pool also a node.
type Place struct{ Pool, NodeID string }

// Size returns the space that a volume is entitled to.
func Size(v *berthv1.Volume) uint64 { return max(v.GetSpec().GetSizeMib(), v.GetState().GetSizeMib()) }

// Snapshots returns the space of a volume's snapshots.
func Snapshots(v *berthv1.Volume) (sum uint64) {
	for _, s := range v.GetState().GetSnapshots() {
		sum += s.GetUsedMib()
	}
	return sum
}

// Of returns the most space that a volume can take in its own place: its size or a larger usage, its snapshots, and
// the copies in progress.
func Of(v *berthv1.Volume) uint64 {
	size := Size(v)
	if !v.GetState().GetDirectory() { // which reserves no space
		size = max(size, v.GetState().GetOversizeMib())
	}
	return size + Snapshots(v) + v.GetState().GetOperation().GetReservedMib() + v.GetState().GetCopyMib()
}

// ByPlace iterates over the places of a volume's data and of its copies, with the space that is promised in each.
func ByPlace(v *berthv1.Volume) iter.Seq2[Place, uint64] {
	return func(yield func(Place, uint64) bool) {
		if v.GetSpec() == nil || v.GetState().GetPool() == "" || !yield(Place{v.GetState().GetPool(), v.GetNodeId()}, Of(v)) {
			return
		}
		if move := v.GetState().GetMove(); move != nil && !yield(Place{move.GetPool(), move.GetNodeId()}, Size(v)+Snapshots(v)) {
			return
		}
		for _, c := range v.GetState().GetLeftovers() {
			if !yield(Place{c.GetPool(), c.GetNodeId()}, Size(v)) {
				return
			}
		}
	}
}

// In returns the space that is promised to a volume in one place.
func In(v *berthv1.Volume, place Place) (sum uint64) {
	for p, mib := range ByPlace(v) {
		if p == place {
			sum += mib
		}
	}
	return sum
}
