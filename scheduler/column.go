package scheduler

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// column has every node's value of an attribute, as a number.
type column struct {
	attribute string
	seen      uint64
	values    []string // by number; 0 is the absence of the attribute
	number    map[string]int32
	ofSlot    []int32
	// nodes has, by number, how many nodes have the value; some is how many values any has.
	nodes []int32
	some  int
}

func (f *Fleet) column(attribute string) *column {
	c := f.columns[attribute]
	if c == nil {
		if len(f.columns) >= maxViews {
			clear(f.columns)
			clear(f.domains) // they have the columns' numbers
		}
		c = &column{attribute: attribute, values: []string{""}, nodes: []int32{0}, number: map[string]int32{}}
		f.columns[attribute] = c
	}
	c.refresh(f)
	return c
}

// refresh takes the nodes in that have changed since.
func (c *column) refresh(f *Fleet) {
	if c.seen == f.changes {
		return
	}
	f.catchUp(&c.seen, func(slot int32) {
		for int(slot) >= len(c.ofSlot) {
			c.ofSlot = append(c.ofSlot, 0)
		}
		if old := c.ofSlot[slot]; old != 0 {
			if c.nodes[old]--; c.nodes[old] == 0 {
				c.some--
			}
		}
		if c.ofSlot[slot] = c.numberOf(f.nodes[slot].node); c.ofSlot[slot] != 0 {
			if c.nodes[c.ofSlot[slot]]++; c.nodes[c.ofSlot[slot]] == 1 {
				c.some++
			}
		}
	})
}

// numberOf gives the number of a node's value.
func (c *column) numberOf(node *berthv1.Node) int32 {
	if node == nil {
		return 0
	}
	value, has := attributeOf(node, c.attribute)
	if !has {
		return 0
	}
	n, known := c.number[value]
	if !known {
		n = int32(len(c.values))
		c.values, c.nodes, c.number[value] = append(c.values, value), append(c.nodes, 0), n
	}
	return n
}

// distinct says that every node has a value, and none the same as another.
func (c *column) distinct(f *Fleet) bool { return c.some == f.Len() }

// verdicts are what a check says of the values of a column: it is asked once for each, however
// many nodes have it.
type verdicts struct {
	check  *check
	column *column
	of     []verdict // by the value's number
}

type verdict struct{ known, met bool }

func (v *verdicts) refresh(f *Fleet) {
	v.column.refresh(f)
	v.of = resize(v.of, len(v.column.values))
}

// metBy says whether a node passes the check.
func (v *verdicts) metBy(slot int32) bool {
	value := v.column.ofSlot[slot]
	if !v.of[value].known {
		v.judge(value)
	}
	return v.of[value].met
}

// metIn is metBy for the 64 nodes of a bitmap's word.
func (v *verdicts) metIn(word int32) (met uint64) {
	values := v.column.ofSlot[word*64:]
	for i, value := range values[:min(len(values), 64)] {
		if !v.of[value].known {
			v.judge(value)
		}
		met |= uint64(one(v.of[value].met)) << (i & 63)
	}
	return met
}

func (v *verdicts) judge(value int32) {
	v.of[value] = verdict{true, v.check.ok(v.column.values[value], value != 0)}
}
