package scheduler

import (
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A TimeShare changes the grants of the two sides of a time share in a fleet. On each NUMA cell, the sides
// together hold the CPU and memory that the larger turn needs there. A resting instance therefore keeps the
// part of its full grant that the active side does not use, and other jobs cannot take what a switch needs.
//
// The methods leave the new grants in the fleet and in Members. The caller commits those that have changed,
// smallest growth first, and before the grants that use the released capacity.
type TimeShare struct {
	Fleet *Fleet
	// Members are on nodes of the fleet.
	Members []*Sharer
}

// Sharer is an instance of a side.
type Sharer struct {
	// Group is the version of the group that the instance runs.
	Group *berthv1.Group
	// Alloc has the grant that the fleet holds. It is replaced when that changes.
	Alloc   *berthv1.Alloc
	Resting bool
	// Fixed is set if the caller cannot commit another grant.
	Fixed bool
	// Leaving is set if the placements replace the instance.
	Leaving bool
}

// cellKey identifies a NUMA cell of a node.
type cellKey struct {
	node string
	cell uint32
}

// amount is CPU in millicores and memory in MiB.
type amount struct{ milli, memory int64 }

// plus adds a grant, multiplied by sign.
func (a amount) plus(c *berthv1.CellGrant, sign int64) amount {
	return amount{a.milli + sign*int64(milliOf(c)), a.memory + sign*int64(c.GetMemoryMib())}
}

type amounts map[cellKey]amount

// add adds the grants, multiplied by sign.
func (m amounts) add(node string, tasks []*berthv1.TaskGrant, sign int64) {
	for _, task := range tasks {
		for _, c := range task.GetCells() {
			key := cellKey{node, c.GetCell()}
			m[key] = m[key].plus(c, sign)
		}
	}
}

// keep raises a standby grant towards the full one, and subtracts the increase from the amounts.
func (m amounts) keep(node string, to *berthv1.Assignment) {
	for i, task := range to.GetTasks() {
		for k, c := range task.GetCells() {
			full, key := to.ActiveTasks()[i].GetCells()[k], cellKey{node, c.GetCell()}
			milli := max(0, min(m[key].milli, int64(milliOf(full)-milliOf(c))))
			memory := max(0, min(m[key].memory, int64(full.GetMemoryMib()-c.GetMemoryMib())))
			c.CpuMilli, c.MemoryMib = c.GetCpuMilli()+uint32(milli), c.GetMemoryMib()+uint64(memory)
			to.Standby.SwapMib -= uint64(memory)
			m[key] = amount{m[key].milli - milli, m[key].memory - memory}
		}
	}
}

// regrant replaces an instance's grant without checking it.
func (t *TimeShare) regrant(m *Sharer, to *berthv1.Assignment) {
	after := m.Alloc.ShallowCopy()
	after.Assignment = to
	t.Fleet.ChangeAlloc(m.Alloc, after)
	m.Alloc = after
}

// tryGrant replaces an instance's grant if the node and the quota allow it.
func (t *TimeShare) tryGrant(m *Sharer, to *berthv1.Assignment) bool {
	more := Growth(m.Alloc.GetAssignment(), to)
	if t.Fleet.checkRegrant(m.Alloc, to) != nil || t.Fleet.quotas.OverUse(m.Alloc.GetNamespace(), &more) != "" {
		return false
	}
	t.regrant(m, to)
	return true
}

// least returns an instance's smallest grant.
func (t *TimeShare) least(m *Sharer) *berthv1.Assignment {
	return t.Fleet.standbyGrant(m.Group, m.Alloc)
}

// lends reports whether an instance's grant may be reduced.
func (t *TimeShare) lends(m *Sharer) bool {
	node := t.Fleet.nodes[t.Fleet.Slot(m.Alloc.GetNodeId())].node
	return m.Resting && !m.Fixed && !slices.ContainsFunc(m.Group.GetTasks(), func(task *berthv1.Task) bool {
		return standbyFailure(node, task.GetDriver()) != ""
	})
}

// Lend reduces the resting side as far as possible, calls use, and returns to the resting side what it
// must keep. use may be nil.
func (t *TimeShare) Lend(use func()) {
	before := map[*Sharer]*berthv1.Assignment{}
	for _, m := range t.Members {
		if t.lends(m) {
			before[m] = m.Alloc.GetAssignment()
			t.tryGrant(m, t.least(m)) // fails on a node that has shrunk
		}
	}
	if use != nil {
		use()
	}
	spare := t.spare()
	for _, m := range t.Members {
		if !t.lends(m) || !m.Alloc.Reduced() {
			continue
		}
		to := proto.CloneOf(m.Alloc.GetAssignment())
		if spare.keep(m.Alloc.GetNodeId(), to); !t.tryGrant(m, to) && before[m].GetStandby() != nil {
			t.tryGrant(m, before[m])
		}
	}
}

// spare returns by how much the grants on each cell fall short of the larger turn.
func (t *TimeShare) spare() amounts {
	active, resting, held := amounts{}, amounts{}, amounts{} // all above the smallest grants
	for _, m := range t.Members {
		side, node, least := active, m.Alloc.GetNodeId(), t.least(m).GetTasks()
		if m.Resting {
			side = resting
		}
		side.add(node, m.Alloc.GetAssignment().ActiveTasks(), 1)
		side.add(node, least, -1)
		held.add(node, m.Alloc.GetAssignment().GetTasks(), 1)
		held.add(node, least, -1)
	}
	spare := amounts{}
	for key, r := range resting {
		spare[key] = amount{max(r.milli, active[key].milli) - held[key].milli, max(r.memory, active[key].memory) - held[key].memory}
	}
	return spare
}

// Resize lets instances of the active side grow into the grants of the resting side. resize changes a grant
// in the fleet, like Fleet.Resize. The new grants are then removed again, so that the caller can make them.
func (t *TimeShare) Resize(ids map[string]bool, resize func(*berthv1.Alloc) (*berthv1.Assignment, error)) {
	before := map[*Sharer]*berthv1.Assignment{}
	t.Lend(func() {
		for _, m := range t.Members {
			if !ids[m.Alloc.GetId()] {
				continue
			}
			if to, err := resize(m.Alloc); err == nil {
				before[m], m.Alloc = m.Alloc.GetAssignment(), m.Alloc.ShallowCopy()
				m.Alloc.Assignment = to
			}
		}
	})
	for _, m := range t.Members {
		if before[m] != nil {
			t.regrant(m, before[m])
		}
	}
}
