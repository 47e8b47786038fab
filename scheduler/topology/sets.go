package topology

// maxSets limits the linked sets per kind of device, because links can form a very large number of
// sets. Placement does not try to keep the sets beyond the limit intact.
const maxSets = 256

// addSets adds the sets of one level.
func (m *Machine) addSets(level int) {
	if level == LevelLink {
		for kind := range m.Kinds {
			c := cliques{m: m, kind: kind}
			for i := range m.Devices {
				if m.Devices[i].kind == kind && len(m.Devices[i].lanes) > 0 {
					c.grow([]int{i}, c.peersAfter(i))
				}
			}
			m.Sets = append(m.Sets, c.found...)
		}
		return
	}
	index := map[deviceLocation]int{}
	var sets []Together
	var sizes []int
	for i := range m.Devices {
		d := &m.Devices[i]
		location := deviceLocation{kind: d.kind, cell: d.Cell}
		if level == LevelRoot {
			location = deviceLocation{kind: d.kind, root: d.PCIRoot}
		}
		if level == LevelRoot && d.PCIRoot == "" || level == LevelCell && d.Cell < 0 {
			continue
		}
		k, ok := index[location]
		if !ok {
			k = len(sets)
			index[location] = k
			sets, sizes = append(sets, Together{level, d.kind, m.NewDeviceSet()}), append(sizes, 0)
		}
		sets[k].Devices.Add(i)
		sizes[k]++
	}
	for k := range sets {
		if sizes[k] > 1 {
			m.Sets = append(m.Sets, sets[k])
		}
	}
}

// cliques finds the maximal sets of mutually linked devices of one kind.
type cliques struct {
	m     *Machine
	kind  int
	found []Together
	steps int
}

// peersAfter returns the devices of the same kind that are linked to device i and have a higher
// index.
func (c *cliques) peersAfter(i int) (peers []int) {
	for k := i + 1; k < len(c.m.Devices); k++ {
		if c.m.Devices[k].kind == c.kind && c.m.Lanes(i, k) > 0 {
			peers = append(peers, k)
		}
	}
	return peers
}

// grow extends a clique with each device that is linked to all its members.
func (c *cliques) grow(clique, candidates []int) {
	if c.steps++; len(c.found) >= maxSets || c.steps > 64*maxSets {
		return
	}
	if len(candidates) == 0 {
		c.keep(clique)
		return
	}
	for n, i := range candidates {
		var rest []int
		for _, k := range candidates[n+1:] {
			if c.m.Lanes(i, k) > 0 {
				rest = append(rest, k)
			}
		}
		c.grow(append(clique[:len(clique):len(clique)], i), rest)
		if len(rest) == len(candidates)-1-n && n == 0 {
			return // the remaining candidates form one clique, so no set without device i is maximal
		}
	}
}

// keep records a clique if it is maximal.
func (c *cliques) keep(clique []int) {
	if len(clique) < 2 || c.extensible(clique) {
		return
	}
	set := c.m.NewDeviceSet()
	for _, i := range clique {
		set.Add(i)
	}
	c.found = append(c.found, Together{LevelLink, c.kind, set})
}

func (c *cliques) extensible(clique []int) bool {
	for k := range c.m.Devices {
		if c.m.Devices[k].kind != c.kind {
			continue
		}
		all := true
		for _, i := range clique {
			all = all && i != k && c.m.Lanes(i, k) > 0
		}
		if all {
			return true
		}
	}
	return false
}
