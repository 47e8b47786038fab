package topologyconf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/fleet/place"
	"github.com/berthd/berth/internal/workload/slurm"
)

// network is the graph of a file's switches.
type network struct {
	byName  map[string]*entry
	parents map[*entry][]*entry
	// height is the longest path from a switch down to a leaf.
	height map[*entry]int
}

// inProgress is the height of a switch while its children are measured.
const inProgress = -1

// addSwitches sets the switch and the spine of each node.
func (f *File) addSwitches(switches []*entry) error {
	byName, err := indexByName(switches, "switch")
	if err != nil {
		return err
	}
	n := &network{byName: byName, parents: map[*entry][]*entry{}, height: map[*entry]int{}}
	for _, s := range switches {
		if err := n.measure(s); err != nil {
			return err
		}
	}
	domains, err := groupRails(switches)
	if err != nil {
		return err
	}
	spines := n.spinesOf(domains)
	var merged []string
	for _, leaves := range domains {
		if len(leaves) > 1 {
			merged = append(merged, namesOf(leaves)...)
		}
		name, spine := joinedName(leaves), spines.nameOf(leaves[0])
		for _, node := range leaves[0].nodes {
			p := f.placeOf(node)
			p.Switch, p.Spine = name, spine
		}
	}
	if len(merged) > 0 {
		f.note("Leaves with the same nodes count as one switch: %s.", listNames(merged))
	}
	f.noteDropped(n, switches, domains, spines)
	return nil
}

// measure sets the height of a switch and its descendants, and records their parents. It refuses loops.
func (n *network) measure(s *entry) error {
	if _, measured := n.height[s]; measured {
		return nil
	}
	n.height[s] = inProgress
	height := 0
	for _, name := range s.switches {
		child := n.byName[name]
		switch {
		case child == nil:
			return errorAt(s.line, "unknown switch %.80q; define it with a SwitchName line", name)
		case child == s:
			return errorAt(s.line, "switch %s forms a loop: it lists itself", s.name)
		case n.height[child] == inProgress:
			return errorAt(s.line, "switch %s forms a loop: it lists %s (line %d), which is above it", s.name, child.name, child.line)
		}
		if err := n.measure(child); err != nil {
			return err
		}
		height, n.parents[child] = max(height, n.height[child]+1), append(n.parents[child], s)
	}
	n.height[s] = height
	return nil
}

// groupRails groups the leaves that have the same nodes, as the rails of a multi-rail fabric do. It refuses leaves that
// share only some nodes.
func groupRails(switches []*entry) (domains [][]*entry, _ error) {
	domainOf := map[string]int{} // by node
	for _, leaf := range switches {
		if len(leaf.nodes) == 0 {
			continue
		}
		shared := slices.IndexFunc(leaf.nodes, func(node string) bool { _, seen := domainOf[node]; return seen })
		if shared < 0 {
			for _, node := range leaf.nodes {
				domainOf[node] = len(domains)
			}
			domains = append(domains, []*entry{leaf})
			continue
		}
		d := domainOf[leaf.nodes[shared]]
		if other := domains[d][0]; !slices.Equal(other.nodes, leaf.nodes) {
			return nil, errorAt(leaf.line, "node %.80q is also under switch %s (line %d), which has other nodes than %s; list the node once, or give both the same nodes",
				leaf.nodes[shared], other.name, other.line, leaf.name)
		}
		domains[d] = append(domains[d], leaf)
	}
	return domains, nil
}

// lowestParents returns the parents of a leaf, without those that are higher in the tree than another.
func (n *network) lowestParents(leaf *entry) (lowest []*entry) {
	for _, p := range n.parents[leaf] {
		if len(lowest) == 0 || n.height[p] < n.height[lowest[0]] {
			lowest = []*entry{p}
		} else if n.height[p] == n.height[lowest[0]] {
			lowest = append(lowest, p)
		}
	}
	return lowest
}

// spines groups leaves with their parents. Parents that share a leaf, as in a fat tree, are one spine.
type spines struct {
	groups sets
	// members holds the switches that are part of a spine.
	members map[*entry]bool
	// names holds the name of each group that has members, by its root.
	names map[*entry]string
}

func (n *network) spinesOf(domains [][]*entry) spines {
	s := spines{groups: sets{}, members: map[*entry]bool{}, names: map[*entry]string{}}
	for _, leaves := range domains {
		for _, leaf := range leaves {
			for _, parent := range n.lowestParents(leaf) {
				s.members[parent] = true
				s.groups.join(leaves[0], parent)
			}
		}
	}
	byRoot := map[*entry][]*entry{}
	for member := range s.members {
		root := s.groups.root(member)
		byRoot[root] = append(byRoot[root], member)
	}
	for root, members := range byRoot {
		s.names[root] = joinedName(members)
	}
	return s
}

// nameOf returns the spine above the first leaf of a domain, or "".
func (s spines) nameOf(leaf *entry) string { return s.names[s.groups.root(leaf)] }

// noteDropped notes what a place cannot express: the levels above the spines, and the separation of fabrics.
func (f *File) noteDropped(n *network, switches []*entry, domains [][]*entry, spines spines) {
	var dropped []string
	fabrics := sets{}
	for _, s := range switches {
		if len(s.switches) > 0 && !spines.members[s] {
			dropped = append(dropped, s.name)
		}
		for _, parent := range n.parents[s] {
			fabrics.join(s, parent)
		}
	}
	for _, leaves := range domains {
		for _, leaf := range leaves {
			fabrics.join(leaves[0], leaf)
		}
	}
	roots := map[*entry]bool{}
	for _, s := range switches {
		roots[fabrics.root(s)] = true
	}
	if len(dropped) > 0 {
		f.note("Dropped the switches above the spines: %s. All spines of a zone count as equally far apart.", listNames(dropped))
	}
	if len(roots) > 1 {
		f.note("The file has %d unconnected trees. A gang may span them, unless they are in different node pools.", len(roots))
	}
}

// sets is a union-find structure. It maps each switch to another of its set, except the set's root.
type sets map[*entry]*entry

func (s sets) root(e *entry) *entry {
	if s[e] == nil {
		return e
	}
	s[e] = s.root(s[e])
	return s[e]
}

func (s sets) join(a, b *entry) {
	if a, b = s.root(a), s.root(b); a != b {
		s[b] = a
	}
}

func namesOf(switches []*entry) (names []string) {
	for _, s := range switches {
		names = append(names, s.name)
	}
	slices.SortFunc(names, place.CompareNames)
	return names
}

// joinedName returns one name for a set of switches, such as "spine[1-4]". A list that is too long is cut short, and
// ends with a line number, so that disjoint sets still have different names.
func joinedName(switches []*entry) string {
	name := slurm.CompressHosts(namesOf(switches))
	if len(name) <= place.MaxName {
		return name
	}
	first := slices.MinFunc(switches, func(a, b *entry) int { return a.line - b.line })
	suffix := fmt.Sprintf("...,line%d", first.line)
	return strings.ToValidUTF8(name[:place.MaxName-len(suffix)], "") + suffix
}

// listNames returns a host list for a note.
func listNames(names []string) string {
	const maxLength = 200
	slices.SortFunc(names, place.CompareNames)
	list := slurm.CompressHosts(names)
	if len(list) > maxLength {
		return strings.ToValidUTF8(list[:maxLength], "") + "..."
	}
	return list
}
