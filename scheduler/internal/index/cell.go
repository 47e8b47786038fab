package index

import "github.com/berthd/berth/scheduler/topology"

// fitting returns a bit for each shape that fits in a node's free capacity v. For a single-cell
// shape, the bit is set only if one cell has enough free capacity.
func (x *Index) fitting(slot int32, v *Vector) uint64 {
	s := &x.shapes
	word := s.fitting(v)
	wanted, found := word&s.inCell, uint64(0)
	if wanted == 0 {
		return word
	}
	u := x.source.Usage(slot)
	for i := range u.Machine().Cells {
		if u.FreeMilli(i) < s.leastInCell {
			continue
		}
		free, l := u.Summary(i), &s.levels
		found |= l[CPU].mask(saturate(free.Milli)) & l[Memory].mask(saturate(free.Memory)) &
			l[Cores].mask(uint32(free.Cores)) & l[Threads].mask(uint32(free.Threads)) & l[Hugepages].mask(u.FreeHugeMiB(i))
	}
	return word &^ (wanted &^ found)
}

// mayFit is like fitting, but tests one shape directly instead of using the lookup tables in
// shapes.levels.
func (x *Index) mayFit(e *entry, shape int) bool {
	need := x.shapes.needs[shape]
	if !e.free.Covers(&need) {
		return false
	}
	if x.shapes.inCell>>shape&1 == 0 {
		return true
	}
	u := x.source.Usage(e.slot)
	clear(need[cellDims:])
	for i := range u.Machine().Cells {
		if v := freeInCell(u, i); v.Covers(&need) {
			return true
		}
	}
	return false
}

func freeInCell(u *topology.Usage, cell int) Vector {
	s := u.Summary(cell)
	return Vector{CPU: saturate(s.Milli), Memory: saturate(s.Memory), Cores: uint32(s.Cores), Threads: uint32(s.Threads), Hugepages: u.FreeHugeMiB(cell)}
}
