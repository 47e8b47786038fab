package scheduler

import "github.com/berthd/berth/topology"

// fitting gives a bit for each shape that a node has room for at a glance, v being what is left of
// it: for those that must lie in one cell, room in one of them.
func (x *index) fitting(slot int32, v *vector) uint64 {
	s := &x.shapes
	word := s.fitting(v)
	wanted, found := word&s.inCell, uint64(0)
	if wanted == 0 {
		return word
	}
	u := x.f.nodes[slot].usage
	for i := range u.Machine().Cells {
		if u.FreeMilli(i) < s.leastInCell {
			continue
		}
		left, l := u.Summary(i), &s.levels
		found |= l[dimMilli].mask(saturate(left.Milli)) & l[dimMemory].mask(saturate(left.Memory)) &
			l[dimCores].mask(uint32(left.Cores)) & l[dimThreads].mask(uint32(left.Threads)) & l[dimPages].mask(u.FreeHugeMiB(i))
	}
	return word &^ (wanted &^ found)
}

// mayFit is fitting for one shape, whose levels may be out of date.
func (x *index) mayFit(e *entry, shape int) bool {
	need := x.shapes.needs[shape]
	if !e.left.covers(&need) {
		return false
	}
	if x.shapes.inCell>>shape&1 == 0 {
		return true
	}
	u := x.f.nodes[e.slot].usage
	clear(need[inCells:])
	for i := range u.Machine().Cells {
		if v := leftInCell(u, i); v.covers(&need) {
			return true
		}
	}
	return false
}

func leftInCell(u *topology.Usage, cell int) vector {
	s := u.Summary(cell)
	return vector{dimMilli: saturate(s.Milli), dimMemory: saturate(s.Memory), dimCores: uint32(s.Cores), dimThreads: uint32(s.Threads), dimPages: u.FreeHugeMiB(cell)}
}
