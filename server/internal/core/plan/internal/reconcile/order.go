package reconcile

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// sortAllocs sorts a group's allocations by index, then by creation, so that the result does not depend
// on the order of the input.
func (g *group) sortAllocs() {
	for _, list := range [][]*berthv1.Alloc{g.live, g.unreachable, g.exited} {
		if sortByIndex(list) {
			continue
		}
		slices.SortFunc(list, byIndexAndAge)
	}
}

// byIndexAndAge orders allocations by index, then by creation.
func byIndexAndAge(a, b *berthv1.Alloc) int {
	return cmp.Or(cmp.Compare(a.GetIndex(), b.GetIndex()), cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()), cmp.Compare(a.GetId(), b.GetId()))
}

// sortByIndex sorts a list in linear time, because large jobs are evaluated often. It returns false if
// indexes repeat or are sparse.
func sortByIndex(list []*berthv1.Alloc) bool {
	top := uint32(0)
	for _, a := range list {
		top = max(top, a.GetIndex())
	}
	if int64(top) > 4*int64(len(list))+64 {
		return false
	}
	slots := make([]*berthv1.Alloc, top+1)
	for _, a := range list {
		if slots[a.GetIndex()] != nil {
			return false
		}
		slots[a.GetIndex()] = a
	}
	n := 0
	for _, a := range slots {
		if a != nil {
			list[n] = a
			n++
		}
	}
	return true
}
