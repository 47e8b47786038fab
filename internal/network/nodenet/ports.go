package nodenet

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MergePorts returns the same ports as sorted, disjoint ranges of one protocol each.
func MergePorts(ranges []berthv1.PortRange) (merged []berthv1.PortRange) {
	var single []berthv1.PortRange
	for _, r := range ranges {
		for _, r.Protocol = range r.Protocols() {
			single = append(single, r)
		}
	}
	slices.SortFunc(single, func(a, b berthv1.PortRange) int {
		return cmp.Or(cmp.Compare(a.Address, b.Address), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.First, b.First))
	})
	for _, r := range single {
		if n := len(merged) - 1; n >= 0 && merged[n].Address == r.Address && merged[n].Protocol == r.Protocol && int(r.First) <= int(merged[n].Last)+1 {
			merged[n].Last = max(merged[n].Last, r.Last)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}
