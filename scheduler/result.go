package scheduler

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/fit"
	"github.com/berthd/berth/scheduler/topology"
)

// Result holds the outcome of PlaceInto. The next call with the same Result reuses its memory, and
// invalidates everything that was read from it. The zero value is ready for use.
type Result struct {
	Placed   []Placed
	Unplaced []Unplaced

	f      *Fleet
	grants []topology.Grant // the grant of each element of Placed, followed by spare grants for reuse
	parts  []taskSpan       // one per task, for each placement whose Cell is -1
}

// Placed is an instance on a node.
type Placed struct {
	// Ask is the index of the instance's ask.
	Ask int
	// Slot identifies the node. See Fleet.NodeAt.
	Slot int32
	// Cell is the index of the instance's only cell if the group needs just shared CPU, memory,
	// disk and ports. Each task is then granted exactly its request in that cell. Otherwise Cell
	// is -1.
	Cell int32

	group *Group
	parts int32 // first index in Result.parts
}

// taskSpan is the number of a grant's consecutive cells and devices that belong to one task.
type taskSpan struct{ cells, devices uint16 }

// PlaceInto is like Place, but builds no protobuf messages. With a reused Result, common asks need
// no heap allocation. Release reverts a placement.
func PlaceInto(res *Result, f *Fleet, asks []*Ask) {
	res.start(f)
	res.Unplaced = f.place(asks, res, res.Unplaced)
}

func (res *Result) start(f *Fleet) {
	res.f, res.Placed, res.parts, res.Unplaced = f, res.Placed[:0], res.parts[:0], res.Unplaced[:0]
}

// Grant returns the grant of Placed[i], which must not be modified.
func (res *Result) Grant(i int) *topology.Grant { return &res.grants[i] }

// Assignment returns Placed[i] as a message that shares no memory with the result.
func (res *Result) Assignment(i int) *berthv1.Assignment {
	p, node := &res.Placed[i], &res.f.nodes[res.Placed[i].Slot]
	grant := res.grants[i].Clone()
	c := fit.Choice{Cell: int(p.Cell), Ports: p.group.req.ChosenPorts(&grant)}
	cells, devices := grant.Cells, grant.Devices
	for k := range p.group.req.Tasks {
		if c.Cell >= 0 {
			break
		}
		n := res.parts[int(p.parts)+k]
		t := fit.TaskChoice{Cells: cells[:n.cells]}
		for _, d := range devices[:n.devices] {
			dev := &node.usage.Machine().Devices[node.usage.Machine().DeviceIndex(d.ID)]
			t.Devices = append(t.Devices, fit.GrantedDevice{Kind: dev.Kind, Id: d.ID, Share: d.ShareMilli, GPUMilli: dev.GPUMilli})
		}
		c.Tasks = append(c.Tasks, t)
		cells, devices = cells[n.cells:], devices[n.devices:]
	}
	builder := fit.Builder{Request: p.group.req}
	return builder.Build(&c, node.usage.Machine(), node.node.GetAddress())
}

// NodeAt returns the node in a slot, or nil. A slot is valid until its node is removed.
func (f *Fleet) NodeAt(slot int32) *berthv1.Node { return f.nodes[slot].node }

// Release removes an instance that PlaceInto has placed.
func (f *Fleet) Release(g *Group, slot int32, grant *topology.Grant) {
	own := f.cacheEntry(g).instancesIn(f)
	if f.quotas.Counts(g.Key.Namespace) {
		use := g.useOf(f.nodes[slot].usage.Machine(), grant)
		f.quotas.release(g.Key.Namespace, f.nodes[slot].node.GetId(), &use)
	}
	f.releaseGrant(slot, grant)
	if own != nil {
		f.countIn(own, slot, -1)
	}
}

// Hold adds an instance with an existing grant. Release reverts it.
func (f *Fleet) Hold(g *Group, slot int32, grant *topology.Grant) {
	u := f.nodes[slot].usage
	if f.quotas.Counts(g.Key.Namespace) {
		use := g.useOf(u.Machine(), grant)
		f.quotas.HoldUse(g.Key.Namespace, f.nodes[slot].node.GetId(), &use)
	}
	u.Force(grant)
	f.usageChanged(slot)
	f.count(g.Key, slot, 1)
}

func (res *Result) add(r *nodeFinder, slot int32, c *fit.Choice) {
	n := len(res.Placed)
	res.Placed = append(res.Placed, Placed{Ask: r.askIndex, Slot: slot, Cell: int32(c.Cell), group: r.g, parts: int32(len(res.parts))})
	if n == len(res.grants) {
		res.grants = append(res.grants, topology.Grant{})
	}
	res.grants[n], c.Grant = c.Grant, res.grants[n] // swap, so that the fitter reuses an old grant's buffers
	if c.Cell < 0 {
		for i := range c.Tasks {
			res.parts = append(res.parts, taskSpan{uint16(len(c.Tasks[i].Cells)), uint16(len(c.Tasks[i].Devices))})
		}
	}
}

func (res *Result) size() int { return len(res.Placed) }

func (res *Result) truncate(g *Group, n int) {
	for i := n; i < len(res.Placed); i++ {
		res.f.Release(g, res.Placed[i].Slot, &res.grants[i])
	}
	res.Placed = res.Placed[:n]
}

func (res *Result) has(first int, nodeID string) bool {
	slot, ok := res.f.slots[nodeID]
	for i := first; ok && i < len(res.Placed); i++ {
		if res.Placed[i].Slot == slot {
			return true
		}
	}
	return false
}
