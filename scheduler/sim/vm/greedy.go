package vm

import "cmp"

// greedy is a baseline policy that scans all hosts. It takes the first host that fits or, if order
// is set, the best host by that order. It obeys the same group rules as Berth.
type greedy struct {
	hosts  []Host
	free   [][]Room
	vms    []Machine
	rules  Rules
	groups map[groupID]*members
	// order compares the capacity left in the chosen cells. Nil means first fit.
	order func(a, b Room) int
}

type groupID struct {
	strategy Strategy
	group    int
}

// members records where a group's VMs are.
type members struct {
	hosts map[int]int            // VMs by host
	racks map[string]map[int]int // VMs by rack and fault domain
	n     int
}

// bestFit prefers the least CPU left in the VM's cells, then the least memory.
func bestFit(a, b Room) int {
	return cmp.Or(cmp.Compare(a.CPU, b.CPU), cmp.Compare(a.Memory, b.Memory))
}

// worstFit is the reverse order of bestFit.
func worstFit(a, b Room) int { return bestFit(b, a) }

func newGreedy(hosts []Host, vms []Machine, rules Rules, order func(a, b Room) int) *greedy {
	return &greedy{hosts: hosts, free: capacitiesOf(hosts), vms: vms, rules: rules, groups: map[groupID]*members{}, order: order}
}

func capacitiesOf(hosts []Host) [][]Room {
	free := make([][]Room, len(hosts))
	for i := range hosts {
		free[i] = append([]Room(nil), hosts[i].Cells...)
	}
	return free
}

func (g *greedy) place(i int) (location, bool) {
	m := &g.vms[i]
	group := g.group(m)
	part := m.part()
	var best location
	var bestRemaining Room
	found := false
	for h := range g.hosts {
		if group != nil && !group.permits(m, &g.hosts[h], h, g.rules) {
			continue
		}
		cells, remaining, ok := g.pickCells(h, m.Cells, part)
		if ok && (!found || g.order(remaining, bestRemaining) < 0) {
			best, bestRemaining, found = location{h, cells}, remaining, true
			if g.order == nil {
				break
			}
		}
	}
	if found {
		g.change(m, best, 1)
	}
	return best, found
}

// pickCells picks count cells of a host. It takes the first cells that fit or, if order is set,
// repeatedly takes the best remaining cell.
func (g *greedy) pickCells(h, count int, part Room) (picked []int, remaining Room, ok bool) {
	for range count {
		best := -1
		for c, free := range g.free[h] {
			if !free.holds(part) || contains(picked, c) {
				continue
			}
			if best < 0 || g.order != nil && g.order(free, g.free[h][best]) < 0 {
				best = c
			}
		}
		if best < 0 {
			return nil, remaining, false
		}
		picked = append(picked, best)
		remaining = Room{remaining.CPU + g.free[h][best].CPU - part.CPU, remaining.Memory + g.free[h][best].Memory - part.Memory}
	}
	return picked, remaining, true
}

func contains(list []int, x int) bool {
	for _, v := range list {
		if v == x {
			return true
		}
	}
	return false
}

func (g *greedy) release(i int, p location) { g.change(&g.vms[i], p, -1) }

// change adds a VM to a location if delta is 1, and removes it if delta is -1.
func (g *greedy) change(m *Machine, p location, delta int) {
	part := m.part()
	for _, c := range p.cells {
		g.free[p.host][c].CPU -= int64(delta) * part.CPU
		g.free[p.host][c].Memory -= int64(delta) * part.Memory
	}
	if group := g.group(m); group != nil {
		rack := g.hosts[p.host].Rack
		group.n += delta
		group.hosts[p.host] += delta
		if group.racks[rack] == nil {
			group.racks[rack] = map[int]int{}
		}
		group.racks[rack][m.Domain] += delta
	}
}

// group returns the members of the VM's group, or nil if it has no group.
func (g *greedy) group(m *Machine) *members {
	if m.Strategy == Alone {
		return nil
	}
	id := groupID{m.Strategy, m.Group}
	if g.groups[id] == nil {
		g.groups[id] = &members{hosts: map[int]int{}, racks: map[string]map[int]int{}}
	}
	return g.groups[id]
}

// permits reports whether the group's rules permit the VM on a host.
func (x *members) permits(m *Machine, host *Host, h int, rules Rules) bool {
	switch m.Strategy {
	case AntiAffinity:
		return x.hosts[h] == 0
	case Affinity:
		if rules.SameHost {
			return x.n == 0 || x.hosts[h] > 0
		}
		inRack := 0
		for _, n := range x.racks[host.Rack] {
			inRack += n
		}
		return x.n == 0 || inRack > 0
	case FaultDomain:
		for domain, n := range x.racks[host.Rack] {
			if domain != m.Domain && n > 0 {
				return false
			}
		}
	}
	return true
}
