package scheduler

import (
	"encoding/binary"
	"slices"
	"strings"
)

// A domain is a set of eligible nodes that have the same score for a group, such as a rack for a
// group that spreads by rack. The nodes of a domain have the same affinity score, and the same
// value of every attribute by which instances are counted. Their scores differ only by the penalty
// for the group's own instances on each node. An attribute that is unique to each node, such as
// node.id, does not split domains. Instances are counted by node instead.

// domains partitions the nodes of a staticView by a list of attributes. Groups with the same view
// and attributes share a partition.
type domains struct {
	seen       uint64
	names      []string
	untargeted []bool // by attribute: it has no spread targets, so it may be counted by node
	columns    []*column
	byNode     []bool // by column: instances are counted by node instead of by value
	number     map[string]int32
	scratch    []byte

	ofSlot      []int32   // noDomain if the node is not in the view
	staticScore []int64   // by domain: the score from affinities and avoidance
	values      [][]int32 // by domain, then column: the value ID
	size        []int32   // by domain: the number of nodes
	nodes       int       // number of nodes in the view
	// withValue lists the domains that have a value, and valueNodes counts the nodes that have it.
	// Both are indexed by column, then by value. present is the number of values in use in each
	// column.
	withValue  [][][]int32
	valueNodes [][]int32
	present    []int
}

// noDomain is the domain of a node outside the view.
const noDomain = -1

// partitionKey identifies a partition into domains.
type partitionKey struct {
	key        string
	names      []string
	untargeted []bool
}

// compileDomains sets the keys of the group's two partitions. The first partition uses only the
// attributes of spreads. The second also uses the attributes of same_property constraints and
// instance affinities, and applies when scores include scorer.valueScores.
func (g *Group) compileDomains() {
	var names []string
	var untargeted []bool
	for _, s := range g.spreads {
		names, untargeted = append(names, s.attribute), append(untargeted, s.targets == nil)
	}
	g.domains[0] = newPartitionKey(g.checks.key, names, untargeted)
	for _, l := range g.limits {
		if l.kind == limitSame {
			names, untargeted = append(names, l.attribute), append(untargeted, false)
		}
	}
	for i := range g.instanceAffinities {
		names, untargeted = append(names, g.instanceAffinities[i].attribute), append(untargeted, false)
	}
	g.domains[1] = newPartitionKey(g.checks.key, names, untargeted)
}

func newPartitionKey(checks string, names []string, untargeted []bool) partitionKey {
	var key strings.Builder
	key.WriteString(checks)
	for i, name := range names {
		key.WriteString("\x00")
		key.WriteString(name)
		if untargeted[i] {
			key.WriteString("\x01")
		}
	}
	return partitionKey{key.String(), slices.Clone(names), slices.Clone(untargeted)}
}

// domainsOf returns the current domains of a view.
func (f *Fleet) domainsOf(partition *partitionKey, v *staticView) *domains {
	d := f.domains[partition.key]
	if d == nil {
		if len(f.domains) >= maxViews {
			clear(f.domains)
		}
		d = &domains{names: partition.names, untargeted: partition.untargeted, byNode: make([]bool, len(partition.names))}
		f.domains[partition.key] = d
	}
	if d.seen == f.changes {
		return d
	}
	d.columns = d.columns[:0]
	rebuild := d.seen == 0
	for i, name := range d.names {
		c := f.column(name)
		d.columns = append(d.columns, c)
		if byNode := d.untargeted[i] && c.distinct(f); byNode != d.byNode[i] {
			d.byNode[i], rebuild = byNode, true
		}
	}
	if rebuild {
		d.clear()
	}
	f.catchUp(&d.seen, func(slot int32) { d.assign(slot, v) })
	return d
}

func (d *domains) clear() {
	n := len(d.names)
	*d = domains{names: d.names, untargeted: d.untargeted, columns: d.columns, byNode: d.byNode, number: map[string]int32{},
		withValue: make([][][]int32, n), valueNodes: make([][]int32, n), present: make([]int, n)}
}

// assign assigns a node to its domain.
func (d *domains) assign(slot int32, v *staticView) {
	for int(slot) >= len(d.ofSlot) {
		d.ofSlot = append(d.ofSlot, noDomain)
	}
	if old := d.ofSlot[slot]; old != noDomain {
		d.resize(old, -1)
	}
	d.ofSlot[slot] = noDomain
	if !v.ok.Has(slot) {
		return
	}
	score := v.score(slot)
	b := binary.LittleEndian.AppendUint64(d.scratch[:0], uint64(score))
	for i := range d.columns {
		b = binary.LittleEndian.AppendUint32(b, uint32(d.valueOf(i, slot)))
	}
	d.scratch = b
	n, ok := d.number[string(b)]
	if !ok {
		n = d.add(slot, score)
		d.number[string(b)] = n
	}
	d.ofSlot[slot] = n
	d.resize(n, 1)
}

// valueOf returns a node's value ID in a column, or 0 if the column is counted by node.
func (d *domains) valueOf(column int, slot int32) int32 {
	if d.byNode[column] {
		return 0
	}
	return d.columns[column].ofSlot[slot]
}

// add creates the domain of a node.
func (d *domains) add(slot int32, score int64) int32 {
	n := int32(len(d.staticScore))
	values := make([]int32, len(d.columns))
	for i := range values {
		value := d.valueOf(i, slot)
		for int(value) >= len(d.withValue[i]) {
			d.withValue[i], d.valueNodes[i] = append(d.withValue[i], nil), append(d.valueNodes[i], 0)
		}
		values[i], d.withValue[i][value] = value, append(d.withValue[i][value], n)
	}
	d.staticScore, d.values, d.size = append(d.staticScore, score), append(d.values, values), append(d.size, 0)
	return n
}

// resize changes the number of nodes in a domain.
func (d *domains) resize(n, by int32) {
	d.size[n] += by
	d.nodes += int(by)
	for i, value := range d.values[n] {
		was := d.valueNodes[i][value]
		d.valueNodes[i][value] += by
		switch {
		case was == 0:
			d.present[i]++
		case was+by == 0:
			d.present[i]--
		}
	}
}

// has reports whether any node of the view has the given value in a column.
func (d *domains) has(column int, value int32) bool {
	return int(value) < len(d.valueNodes[column]) && d.valueNodes[column][value] > 0
}

// domainsWith returns the domains that have the given value in a column.
func (d *domains) domainsWith(column int, value int32) []int32 {
	if int(value) >= len(d.withValue[column]) {
		return nil
	}
	return d.withValue[column][value]
}
