// Package subtree chooses the part of the network that a gang runs in. It sees only how many members each
// node has room for, and the node's domain at each level.
package subtree

import (
	"cmp"
	"slices"
)

// Levels is the number of levels. Level 0 has the smallest domains, and level Levels is the whole cluster.
const Levels = 4

// Node is a node with room for members.
type Node struct {
	Slot, Room int32
	// Domain has the node's domain at each level, as an index in Names. 0 is unknown.
	Domain [Levels]int32
}

// Names lists the names of each level's domains. They break ties, so that no result depends on the order of nodes.
type Names [Levels][]string

// Domain is the nodes that have room in one domain, or in the whole cluster.
type Domain struct {
	Level int
	ID    int32
	Nodes []Node
	Room  int
}

// Part is a number of members, and the nodes to choose from for them.
type Part struct {
	Nodes []Node
	Count int
}

func roomOf(nodes []Node) (room int) {
	for i := range nodes {
		room += int(nodes[i].Room)
	}
	return room
}

// Group partitions nodes by their domain at a level, and omits the domains with less room than least. The nodes of
// unknown domain form a domain with the ID 0.
func (n *Names) Group(nodes []Node, level, least int) (domains []Domain) {
	if level == Levels {
		if room := roomOf(nodes); room >= least {
			return []Domain{{Level: level, Nodes: nodes, Room: room}}
		}
		return nil
	}
	type total struct{ room, nodes, index int32 }
	totals := make([]total, len(n[level]))
	for i := range nodes {
		t := &totals[nodes[i].Domain[level]]
		t.room, t.nodes = t.room+nodes[i].Room, t.nodes+1
	}
	kept := 0
	for id := range totals {
		if t := &totals[id]; t.nodes > 0 && int(t.room) >= least {
			domains, kept = append(domains, Domain{Level: level, ID: int32(id), Room: int(t.room)}), kept+int(t.nodes)
			t.index = int32(len(domains))
		}
	}
	if kept == 0 {
		return nil
	}
	if len(domains) == 1 && kept == len(nodes) {
		domains[0].Nodes = nodes
		return domains
	}
	buffer := make([]Node, kept)
	for i := range domains {
		size := totals[domains[i].ID].nodes
		domains[i].Nodes, buffer = buffer[:0:size], buffer[size:]
	}
	for i := range nodes {
		if index := totals[nodes[i].Domain[level]].index; index > 0 {
			domains[index-1].Nodes = append(domains[index-1].Nodes, nodes[i])
		}
	}
	return domains
}

// Compare orders the domains of one level by their room, the least first.
func (n *Names) Compare(a, b Domain) int {
	if a.Room != b.Room || a.Level == Levels {
		return cmp.Compare(a.Room, b.Room)
	}
	return cmp.Compare(n[a.Level][a.ID], n[b.Level][b.ID])
}

// Split divides count members among the fewest children of a domain that has room for them, and so on down to the
// smallest domains. The last child is the tightest that holds the rest, which leaves the larger ones whole.
func (n *Names) Split(d Domain, count int) []Part {
	if d.Level == 0 {
		return []Part{{d.Nodes, count}}
	}
	children := n.Group(d.Nodes, d.Level-1, 1)
	slices.SortFunc(children, n.Compare)
	var unknown []Domain
	if i := slices.IndexFunc(children, func(c Domain) bool { return c.ID == 0 }); i >= 0 && len(children) > 1 {
		unknown = []Domain{children[i]} // its nodes may be anywhere, so they come last
		children = slices.Delete(children, i, i+1)
	}
	var parts []Part
	for count > 0 {
		if len(children) == 0 {
			children, unknown = unknown, nil
		}
		i, _ := slices.BinarySearchFunc(children, count, func(c Domain, count int) int { return cmp.Compare(c.Room, count) })
		i = min(i, len(children)-1)
		taken := min(count, children[i].Room)
		parts, count = append(parts, n.Split(children[i], taken)...), count-taken
		children = children[:i]
	}
	return parts
}
