package scheduler

import (
	"encoding/binary"
	"slices"
	"strings"
)

// A domain is the nodes of a view with the same affinity score and the same values of all
// attributes that instances are counted by. A group's term is equal on all of them, apart from the
// effect of its own instances on a node. An attribute that is unique to each node, such as
// node.id, does not divide domains: instances are counted by node instead.

// domains partitions a view's nodes by a list of attributes. Groups with the same view and
// attributes share it.
type domains struct {
	seen    uint64
	names   []string
	plain   []bool // by name: no value has a target, so the attribute may be counted by node
	columns []*column
	byNode  []bool // by column: counted by node
	number  map[string]int32
	scratch []byte

	ofSlot []int32   // noDomain if the node is not in the view
	static []int64   // by domain: the term from affinities and avoidance
	values [][]int32 // by domain, then column: the value number
	size   []int32   // by domain: the number of nodes
	nodes  int       // in the view
	// having and held are indexed by column, then value: the domains with the value, and their
	// number of nodes. present counts each column's values in use.
	having  [][][]int32
	held    [][]int32
	present []int
}

// noDomain is the domain of a node outside the view.
const noDomain = -1

// domainNames identifies a partition into domains.
type domainNames struct {
	key   string
	names []string
	plain []bool
}

// compileDomains sets the group's two partitions. The first uses only its spreads. The second, for
// seeded scores, adds the attributes of same_property constraints and of instance affinities.
func (g *Group) compileDomains() {
	var names []string
	var plain []bool
	for _, s := range g.spreads {
		names, plain = append(names, s.attribute), append(plain, s.targets == nil)
	}
	g.domains[0] = newDomainNames(g.checks.key, names, plain)
	for _, l := range g.limits {
		if l.kind == together {
			names, plain = append(names, l.attribute), append(plain, false)
		}
	}
	for i := range g.instanceAffinities {
		names, plain = append(names, g.instanceAffinities[i].attribute), append(plain, false)
	}
	g.domains[1] = newDomainNames(g.checks.key, names, plain)
}

func newDomainNames(checks string, names []string, plain []bool) domainNames {
	var key strings.Builder
	key.WriteString(checks)
	for i, name := range names {
		key.WriteString("\x00")
		key.WriteString(name)
		if plain[i] {
			key.WriteString("\x01")
		}
	}
	return domainNames{key.String(), slices.Clone(names), slices.Clone(plain)}
}

// domainsOf returns the current domains of a view.
func (f *Fleet) domainsOf(by *domainNames, v *staticView) *domains {
	d := f.domains[by.key]
	if d == nil {
		if len(f.domains) >= maxViews {
			clear(f.domains)
		}
		d = &domains{names: by.names, plain: by.plain, byNode: make([]bool, len(by.names))}
		f.domains[by.key] = d
	}
	if d.seen == f.changes {
		return d
	}
	d.columns = d.columns[:0]
	rebuilt := d.seen == 0
	for i, name := range d.names {
		c := f.column(name)
		d.columns = append(d.columns, c)
		if byNode := d.plain[i] && c.distinct(f); byNode != d.byNode[i] {
			d.byNode[i], rebuilt = byNode, true
		}
	}
	if rebuilt {
		d.clear()
	}
	f.catchUp(&d.seen, func(slot int32) { d.put(slot, v) })
	return d
}

func (d *domains) clear() {
	n := len(d.names)
	*d = domains{names: d.names, plain: d.plain, columns: d.columns, byNode: d.byNode, number: map[string]int32{},
		having: make([][][]int32, n), held: make([][]int32, n), present: make([]int, n)}
}

// put assigns a node to its domain.
func (d *domains) put(slot int32, v *staticView) {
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
	term := v.term(slot)
	b := binary.LittleEndian.AppendUint64(d.scratch[:0], uint64(term))
	for i := range d.columns {
		b = binary.LittleEndian.AppendUint32(b, uint32(d.valueOf(i, slot)))
	}
	d.scratch = b
	n, known := d.number[string(b)]
	if !known {
		n = d.add(slot, term)
		d.number[string(b)] = n
	}
	d.ofSlot[slot] = n
	d.resize(n, 1)
}

// valueOf returns a node's value number in a column, or 0 if the column is counted by node.
func (d *domains) valueOf(column int, slot int32) int32 {
	if d.byNode[column] {
		return 0
	}
	return d.columns[column].ofSlot[slot]
}

// add creates the domain of a node.
func (d *domains) add(slot int32, term int64) int32 {
	n := int32(len(d.static))
	values := make([]int32, len(d.columns))
	for i := range values {
		value := d.valueOf(i, slot)
		for int(value) >= len(d.having[i]) {
			d.having[i], d.held[i] = append(d.having[i], nil), append(d.held[i], 0)
		}
		values[i], d.having[i][value] = value, append(d.having[i][value], n)
	}
	d.static, d.values, d.size = append(d.static, term), append(d.values, values), append(d.size, 0)
	return n
}

// resize changes the number of nodes in a domain.
func (d *domains) resize(n, by int32) {
	d.size[n] += by
	d.nodes += int(by)
	for i, value := range d.values[n] {
		was := d.held[i][value]
		d.held[i][value] += by
		switch {
		case was == 0:
			d.present[i]++
		case was+by == 0:
			d.present[i]--
		}
	}
}

// has reports whether any node of the view has a value.
func (d *domains) has(column int, value int32) bool {
	return int(value) < len(d.held[column]) && d.held[column][value] > 0
}

// with returns the domains that have a value.
func (d *domains) with(column int, value int32) []int32 {
	if int(value) >= len(d.having[column]) {
		return nil
	}
	return d.having[column][value]
}
