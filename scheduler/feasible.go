package scheduler

import (
	"slices"
	"strings"

	"github.com/berthd/berth/scheduler/internal/explain"
)

// Feasible returns the sorted IDs of the nodes that pass the group's static checks. A system job
// runs one instance on each of them.
func (f *Fleet) Feasible(g *Group) []string {
	view := f.static(&g.checks)
	var ids []string
	for slot := range f.nodes {
		if view.ok.Has(int32(slot)) {
			ids = append(ids, f.nodes[slot].node.GetId())
		}
	}
	slices.Sort(ids)
	return ids
}

// Admits reports whether some node passes an ask's static checks and its constraints between instances,
// whatever its free capacity.
func (f *Fleet) Admits(ask *Ask) bool {
	r := f.newFinder(ask, 0)
	for slot := range f.slotsFor(ask) {
		if !r.isExcluded(slot) && r.scorer.violatedLimit(slot) == nil {
			return true
		}
	}
	return false
}

// Allows reports whether an existing instance may stay on a node. It ignores the static checks
// that apply only to new placements, such as status, eligibility and reservations for other jobs.
func (f *Fleet) Allows(g *Group, nodeID string) bool {
	slot, ok := f.slots[nodeID]
	if !ok {
		return false
	}
	allowed := true
	g.checks.failures(f.nodes[slot].node, f.reserved[nodeID], func(name, detail string) bool {
		allowed = name == "status" || detail == explain.DiskPressure || strings.HasPrefix(detail, explain.ConditionPrefix) ||
			name == "eligibility" || name == "volume" || name == explain.BestEffort || name == explain.KVM || name == explain.VMHardware ||
			name == "reservation" && g.checks.reservation.name == ""
		return allowed
	})
	return allowed
}
