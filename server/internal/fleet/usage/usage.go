// Package usage aggregates the capacity and the grants of all nodes, for the API and for metrics.
//
// A report costs one pass over the nodes and allocations. It is computed on demand, never on the
// placement path, and is shared by all callers until the state changes.
package usage

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"weak"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// maxRanges bounds the size of a fleet summary.
const maxRanges = 256

// Report is the usage at one revision. Callers must not modify it.
type Report struct {
	// Nodes are sorted by Key.
	Nodes []*berthv1.NodeSummary
	// Fleet lists the failing jobs of all namespaces.
	Fleet *berthv1.FleetUsage
}

// Key orders nodes by name. Names need not be unique.
func Key(n *berthv1.NodeSummary) string { return n.GetName() + "\x00" + n.GetId() }

// Cache holds the latest report. The zero value is ready to use.
type Cache struct {
	mu     sync.Mutex
	view   weak.Pointer[state.View] // weak, so that an idle cache does not retain old state
	report *Report
	// capacities avoids parsing the CPU lists of unchanged hardware again.
	capacities map[*berthv1.Hardware]*berthv1.ResourceTotals
}

// Report returns the usage in view.
func (c *Cache) Report(view *state.View) *Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.view.Value() != view {
		nodes := c.summarize(view)
		failing := addAllocs(view, nodes)
		sorted := slices.SortedFunc(maps.Values(nodes), func(a, b *berthv1.NodeSummary) int {
			return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
		})
		c.view, c.report = weak.Make(view), &Report{Nodes: sorted, Fleet: total(sorted, failing)}
	}
	return c.report
}

// summarize returns the nodes by ID, with nothing allocated.
func (c *Cache) summarize(view *state.View) map[string]*berthv1.NodeSummary {
	nodes := make(map[string]*berthv1.NodeSummary, view.NodeCount())
	capacities := make(map[*berthv1.Hardware]*berthv1.ResourceTotals, len(c.capacities))
	for n := range view.Nodes("") {
		hw := n.GetHardware()
		if capacities[hw] = c.capacities[hw]; capacities[hw] == nil {
			capacities[hw] = CapacityOf(hw)
		}
		s := &berthv1.NodeSummary{
			Id: n.GetId(), Name: n.GetName(), Pool: n.GetPool(), Arch: n.GetArch(), Status: n.GetStatus(), Eligibility: n.GetEligibility(),
			Draining: n.GetDrain() != nil && n.GetDrain().GetDoneTime() == nil, Simulated: hw.GetSimulated() != "",
			Capacity: capacities[hw], Allocated: &berthv1.ResourceTotals{}, Conditions: n.ConditionTypes(), HoldOwner: n.GetHold().GetOwner(),
		}
		for _, d := range hw.GetDevices() {
			if !d.GetHealthy() {
				s.UnhealthyDevices++
			}
		}
		nodes[n.GetId()] = s
	}
	c.capacities = capacities
	return nodes
}

// addAllocs adds every grant to its node, and returns the failing jobs.
func addAllocs(view *state.View, nodes map[string]*berthv1.NodeSummary) []*berthv1.FailingJob {
	grants := map[*berthv1.Assignment]*berthv1.ResourceTotals{} // instances share assignments
	failing := failures{}
	for row := range view.AllocRowsAsStored() {
		failing.observe(view, row)
		node, assignment := nodes[row.NodeID()], row.Assignment()
		if node == nil || !row.HoldsGrant() {
			continue
		}
		granted := grants[assignment]
		if granted == nil {
			granted = TotalsOf(assignment)
			grants[assignment] = granted
		}
		node.Allocs++
		add(node.GetAllocated(), granted)
	}
	return failing.sorted()
}

func total(nodes []*berthv1.NodeSummary, failing []*berthv1.FailingJob) *berthv1.FleetUsage {
	fleet := &berthv1.FleetUsage{
		Capacity: &berthv1.ResourceTotals{}, Allocated: &berthv1.ResourceTotals{}, Nodes: map[string]uint32{}, FailingJobs: failing,
	}
	for chunk := range slices.Chunk(nodes, max(1, (len(nodes)+maxRanges-1)/maxRanges)) {
		r := &berthv1.NodeRange{
			FirstId: chunk[0].GetId(), FirstName: chunk[0].GetName(), LastName: chunk[len(chunk)-1].GetName(), Nodes: uint32(len(chunk)),
			Capacity: &berthv1.ResourceTotals{}, Allocated: &berthv1.ResourceTotals{},
		}
		for _, n := range chunk {
			fleet.Nodes[n.GetStatus().String()]++
			fleet.Allocs += n.GetAllocs()
			fleet.UnhealthyDevices += n.GetUnhealthyDevices()
			if n.GetStatus() == berthv1.Node_down || n.GetStatus() == berthv1.Node_disconnected {
				r.Unreachable++
			}
			if n.GetStatus() != berthv1.Node_down {
				add(r.GetCapacity(), n.GetCapacity())
				add(r.GetAllocated(), n.GetAllocated())
			}
		}
		add(fleet.GetCapacity(), r.GetCapacity())
		add(fleet.GetAllocated(), r.GetAllocated())
		fleet.Ranges = append(fleet.Ranges, r)
	}
	return fleet
}
