package simulator

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/lib/bytesize"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The scheduler places overcommitted VMs by what they reserve. If the nodes cannot spare what they use, the servers move VMs
// within the pool, and the agents pause the rest. So the measured use is compared with the spare memory of the whole pool.

// measuredMemory is the real use of memory, in MiB.
type measuredMemory struct {
	// spare is by node ID. It is negative on a node that is short of memory, and absent if it is unknown.
	spare map[string]int64
	// used is by the ID of an overcommitted allocation, which may be simulated.
	used map[string]int64
	// excess is, by node pool, how much its VMs use beyond their reservations.
	excess map[string]int64
}

func poolOf(n *berthv1.Node) string { return cmp.Or(n.GetPool(), "default") }

func reservedMiB(a *berthv1.Alloc) (mib int64) {
	for _, t := range a.GetAssignment().GetTasks() {
		mib += int64(t.ReservedMiB())
	}
	return mib
}

// Measure makes the cluster consider the real memory of nodes that overcommit. latest returns a node's measurement, or
// nil. Call it before any change.
func (c *Cluster) Measure(latest func(nodeID string) *berthv1.NodeMemory) {
	m := measuredMemory{spare: map[string]int64{}, used: map[string]int64{}, excess: map[string]int64{}}
	for id, n := range c.nodes {
		report := latest(id)
		if report == nil {
			continue
		}
		m.spare[id] = int64(report.GetSpareMib()) - int64(report.GetShortageMib())
		for _, vm := range report.GetVms() {
			m.used[vm.GetAllocId()] += int64(vm.GetUsedMib() + vm.GetBalloonMib())
		}
		for _, h := range c.holdersOn(id) {
			m.excess[poolOf(n)] += max(m.used[h.Alloc.GetId()]-reservedMiB(h.Alloc), 0)
		}
	}
	c.memory = m
}

// poolMemory is the spare memory of a pool's nodes that accept work: the sum, and the most on one node.
type poolMemory struct{ total, largest int64 }

// spareIn returns a pool's spare memory before the restarts. A node without a measurement can spare what is not granted.
func (c *Cluster) spareIn(pool string, restarts []Restart) (p poolMemory) {
	granted := map[string]int64{}
	for _, r := range restarts {
		granted[r.Alloc.GetNodeId()] += reservedMiB(r.Alloc)
	}
	for id, n := range c.nodes {
		if poolOf(n) != pool || n.GetStatus() != berthv1.Node_ready || n.GetEligibility() != berthv1.Node_eligible || n.IsMachine() {
			continue
		}
		spare, known := c.memory.spare[id]
		if !known {
			spare = int64(c.fleet.Free(id).MemoryMiB) + granted[id]
		}
		p.total, p.largest = p.total+spare, max(p.largest, spare)
	}
	return p
}

// checkMemory turns the restarts of overcommitted VMs into casualties if their pool cannot spare the memory that they use.
// Those of the lowest priority go first.
func (c *Cluster) checkMemory(o *Outcome) {
	if len(c.memory.excess) == 0 {
		return
	}
	byPool := map[string][]Restart{}
	for _, r := range o.Restarts {
		if pool := poolOf(c.nodes[r.Alloc.GetNodeId()]); c.memory.excess[pool] > 0 { // otherwise the reservations suffice
			byPool[pool] = append(byPool[pool], r)
		}
	}
	refused := map[*berthv1.Alloc]bool{}
	for pool, restarts := range byPool {
		c.fitMemory(pool, restarts, refused)
	}
	for _, r := range o.Restarts {
		if !refused[r.Alloc] {
			c.takeMemory(r)
			continue
		}
		detail := fmt.Sprintf("the other nodes cannot spare the %s of memory that it uses", bytesize.Format(c.needs(r)<<20))
		o.Casualties = append(o.Casualties, Casualty{Alloc: r.Previous, Cause: NoCapacity, Expected: true, Detail: detail, Priority: c.rules.Holder(r.Alloc).Priority})
		c.Exit(r.Alloc)
	}
	o.Restarts = slices.DeleteFunc(o.Restarts, func(r Restart) bool { return refused[r.Alloc] })
	slices.SortStableFunc(o.Casualties, func(a, b Casualty) int { return cmp.Compare(b.Priority, a.Priority) })
}

// needs returns the memory that a restarted instance will use: what it has used if it is overcommitted, or else what it reserves.
func (c *Cluster) needs(r Restart) int64 {
	if used, known := c.memory.used[r.Previous.GetId()]; known && r.Alloc.GetAssignment().OvercommittedMiB() > 0 {
		return used
	}
	return reservedMiB(r.Alloc)
}

// fitMemory adds the restarts in a pool that lack memory to refused.
func (c *Cluster) fitMemory(pool string, restarts []Restart, refused map[*berthv1.Alloc]bool) {
	spare := c.spareIn(pool, restarts)
	for _, r := range restarts {
		spare.total -= c.needs(r)
	}
	// An agent acts only on the memory that exceeds the reservations.
	lacking := min(-spare.total, c.memory.excess[pool])
	slices.SortStableFunc(restarts, func(a, b Restart) int {
		return cmp.Or(cmp.Compare(c.rules.Holder(a.Alloc).Priority, c.rules.Holder(b.Alloc).Priority), cmp.Compare(c.needs(b), c.needs(a)))
	})
	for _, r := range restarts {
		needs := c.needs(r)
		if r.Previous != nil && r.Alloc.GetAssignment().OvercommittedMiB() > 0 && (lacking > 0 || needs > max(spare.largest, reservedMiB(r.Alloc))) {
			refused[r.Alloc], lacking = true, lacking-needs
		}
	}
}

// takeMemory deducts a restarted instance from its node's spare memory, for later questions.
func (c *Cluster) takeMemory(r Restart) {
	node, needs := r.Alloc.GetNodeId(), c.needs(r)
	c.memory.used[r.Alloc.GetId()] = needs
	c.OnUndo(func() { delete(c.memory.used, r.Alloc.GetId()) })
	if _, measured := c.memory.spare[node]; measured {
		c.memory.spare[node] -= needs
		c.OnUndo(func() { c.memory.spare[node] += needs })
	}
}
