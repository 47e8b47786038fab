package subtree

import (
	"cmp"
	"slices"
)

// Rule limits the domains of one level that a gang may use.
type Rule struct {
	Level int
	// MaxDomains and Segment are 0 if they do not apply.
	MaxDomains, Segment int
}

// Prepare returns the nodes that a gang with a rule may use, and modifies nodes. Discovered domains need not nest, so it
// makes each domain of the rule's level lie within one larger domain, and contain the smaller ones. It also rounds
// each one's room down to whole segments.
func (n *Names) Prepare(nodes []Node, r Rule) (usable []Node) {
	nodes = slices.DeleteFunc(nodes, func(node Node) bool { return node.Domain[r.Level] == 0 })
	for level := range r.Level {
		dropStraddling(nodes, level, r.Level, len(n[level]))
	}
	usable = make([]Node, 0, len(nodes))
	for _, d := range n.Group(nodes, r.Level, max(r.Segment, 1)) {
		for level := r.Level + 1; level < Levels; level++ {
			first := slices.MinFunc(d.Nodes, func(a, b Node) int { return cmp.Compare(n[level][a.Domain[level]], n[level][b.Domain[level]]) })
			for i := range d.Nodes {
				d.Nodes[i].Domain[level] = first.Domain[level]
			}
		}
		excess := int32(d.Room % max(r.Segment, 1))
		for i := 0; excess > 0; i++ {
			cut := min(excess, d.Nodes[i].Room)
			d.Nodes[i].Room, excess = d.Nodes[i].Room-cut, excess-cut
		}
		for i := 0; r.Segment > 0 && i < len(d.Nodes); i++ {
			clear(d.Nodes[i].Domain[:r.Level]) // their room is no longer exact
		}
		usable = append(usable, d.Nodes...)
	}
	return usable
}

// dropStraddling makes the domains of the level lower unknown that span several domains of the level upper.
func dropStraddling(nodes []Node, lower, upper, domains int) {
	const several = -1
	parents := make([]int32, domains)
	for i := range nodes {
		if parent := &parents[nodes[i].Domain[lower]]; *parent == 0 {
			*parent = nodes[i].Domain[upper]
		} else if *parent != nodes[i].Domain[upper] {
			*parent = several
		}
	}
	for i := range nodes {
		if parents[nodes[i].Domain[lower]] == several {
			nodes[i].Domain[lower] = 0
		}
	}
}

// Narrow returns the part of a domain that the rule allows: the rule's domains that the gang already uses, and then
// those with the most room.
func (n *Names) Narrow(d Domain, r Rule, used map[int32]bool) Domain {
	if r.MaxDomains == 0 {
		return d
	}
	children := n.Group(d.Nodes, r.Level, 1)
	slices.SortFunc(children, func(a, b Domain) int { return n.Compare(b, a) })
	d.Nodes, d.Room = nil, 0
	left := r.MaxDomains - len(used)
	for _, c := range children {
		if !used[c.ID] {
			if left--; left < 0 {
				continue
			}
		}
		d.Nodes, d.Room = append(d.Nodes, c.Nodes...), d.Room+c.Room
	}
	return d
}
