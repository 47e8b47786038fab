package scheduler

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Place places up to ask.Count instances of a side on the nodes where the other side has more to lend, and
// adds them to Members. ask.Nodes, if set, limits those nodes. An instance of the resting side gets a reduced
// grant, and is placed only where it will fit in its turn.
func (t *TimeShare) Place(ask *Ask, g *berthv1.Group, resting bool) (placements []Placement) {
	var added []*Sharer
	t.Lend(func() {
		if !resting {
			added = t.placeNextToOtherSide(ask, g, false)
			return
		}
		restore := t.simulateSwitch()
		added = t.placeNextToOtherSide(ask, g, true)
		for _, m := range added {
			t.regrant(m, t.least(m))
		}
		for _, m := range added {
			t.Fleet.ChangeAlloc(m.Alloc, nil)
		}
		restore()
		added = slices.DeleteFunc(added, func(m *Sharer) bool {
			if t.admit(m) {
				return false
			}
			t.Members = slices.DeleteFunc(t.Members, func(o *Sharer) bool { return o == m })
			return true
		})
	})
	for _, m := range added {
		placements = append(placements, Placement{NodeID: m.Alloc.GetNodeId(), NodeName: m.Alloc.GetNodeName(), Assignment: m.Alloc.GetAssignment()})
	}
	return placements
}

// CanMove reports whether Place could place a successor of a resting instance of group g. It changes nothing.
func (t *TimeShare) CanMove(m *Sharer, g *Group) bool {
	trial := TimeShare{Fleet: t.Fleet}
	for _, o := range t.Members {
		c := *o
		c.Leaving = o == m
		trial.Members = append(trial.Members, &c)
	}
	placed := trial.Place(&Ask{Group: g, Count: 1}, m.Group, true)
	for i, o := range t.Members {
		t.Fleet.ChangeAlloc(trial.Members[i].Alloc, o.Alloc)
	}
	for _, p := range placed {
		t.Fleet.Undo(g, p)
	}
	return len(placed) > 0
}

// admit adds an instance to the fleet if the node and the quota allow it.
func (t *TimeShare) admit(m *Sharer) bool {
	to := m.Alloc.GetAssignment()
	m.Alloc.Assignment = &berthv1.Assignment{}
	t.Fleet.ChangeAlloc(nil, m.Alloc)
	if t.tryGrant(m, to) {
		return true
	}
	t.Fleet.ChangeAlloc(m.Alloc, nil)
	return false
}

// simulateSwitch changes the grants to those of the other turn, and returns a function that reverts this.
func (t *TimeShare) simulateSwitch() (restore func()) {
	members, before := slices.Clone(t.Members), map[*Sharer]*berthv1.Assignment{}
	for _, m := range members {
		if before[m] = m.Alloc.GetAssignment(); !m.Resting {
			t.regrant(m, t.least(m))
		}
	}
	for _, m := range members {
		if m.Resting && !m.Leaving && m.Alloc.Reduced() {
			to, all := proto.CloneOf(m.Alloc.GetAssignment()), amounts{}
			all.add(m.Alloc.GetNodeId(), to.ActiveTasks(), 1)
			all.keep(m.Alloc.GetNodeId(), to)
			to.Standby.SwapMib = before[m].GetStandby().GetSwapMib() // both sides need their swap during a switch
			t.regrant(m, to)
		}
	}
	return func() {
		for _, m := range members {
			t.regrant(m, before[m])
		}
	}
}

// placeNextToOtherSide places instances with full grants, each where the other side has the most left to lend.
func (t *TimeShare) placeNextToOtherSide(ask *Ask, g *berthv1.Group, resting bool) (added []*Sharer) {
	surplus := map[string]amount{} // of the other side over this one, by node
	count := func(m *Sharer) {
		node, sign := m.Alloc.GetNodeId(), int64(1)
		if m.Resting == resting {
			sign = -1
		}
		for _, task := range m.Alloc.GetAssignment().ActiveTasks() {
			for _, c := range task.GetCells() {
				surplus[node] = surplus[node].plus(c, sign)
			}
		}
	}
	for _, m := range t.Members {
		if !m.Leaving && (ask.Nodes == nil || slices.Contains(ask.Nodes, m.Alloc.GetNodeId())) {
			count(m)
		}
	}
	lendable := func(node string) int64 { return 4*max(surplus[node].milli, 0) + max(surplus[node].memory, 0) } // a core counts as 4 GiB
	for nodes := slices.Sorted(maps.Keys(surplus)); len(added) < ask.Count && len(nodes) > 0; {
		node := slices.MaxFunc(nodes, func(a, b string) int { return cmp.Compare(lendable(a), lendable(b)) })
		if lendable(node) == 0 {
			break
		}
		placed, _ := Place(t.Fleet, []*Ask{{Group: ask.Group, Nodes: []string{node}, Leaving: ask.Leaving, Silent: true}})
		if len(placed) == 0 {
			delete(surplus, node)
			continue
		}
		key, p := ask.Group.Key, placed[0]
		m := &Sharer{Group: g, Resting: resting, Alloc: &berthv1.Alloc{
			Namespace: key.Namespace, Job: key.Job, Group: key.Group, NodeId: p.NodeID, NodeName: p.NodeName, Assignment: p.Assignment,
		}}
		count(m)
		added, t.Members = append(added, m), append(t.Members, m)
	}
	return added
}
