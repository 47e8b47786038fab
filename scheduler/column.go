package scheduler

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/internal/constraint"
)

// column holds every node's value of one attribute. Each distinct value is interned as a small
// integer, its value ID.
type column struct {
	attribute string
	seen      uint64
	values    []string // by value ID; ID 0 means that the attribute is unset
	number    map[string]int32
	ofSlot    []int32
	// nodes counts the nodes with each value. inUse counts the values that at least one node has.
	nodes []int32
	inUse int
}

func (f *Fleet) column(attribute string) *column {
	c := f.columns[attribute]
	if c == nil {
		if len(f.columns) >= maxViews {
			clear(f.columns)
			clear(f.domains) // domains refer to the columns' value IDs
		}
		c = &column{attribute: attribute, values: []string{""}, nodes: []int32{0}, number: map[string]int32{}}
		f.columns[attribute] = c
	}
	c.refresh(f)
	return c
}

// refresh applies the node changes since the last call.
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
				c.inUse--
			}
		}
		if c.ofSlot[slot] = c.numberOf(f.nodes[slot].node); c.ofSlot[slot] != 0 {
			if c.nodes[c.ofSlot[slot]]++; c.nodes[c.ofSlot[slot]] == 1 {
				c.inUse++
			}
		}
	})
}

// numberOf returns the interned number of a node's attribute value, or 0 if the attribute is
// unset.
func (c *column) numberOf(node *berthv1.Node) int32 {
	if node == nil {
		return 0
	}
	value, has := constraint.NodeAttribute(node, c.attribute)
	if !has {
		return 0
	}
	n, ok := c.number[value]
	if !ok {
		n = int32(len(c.values))
		c.values, c.nodes, c.number[value] = append(c.values, value), append(c.nodes, 0), n
	}
	return n
}

// distinct reports whether every node has a unique value.
func (c *column) distinct(f *Fleet) bool { return c.inUse == f.Len() }

// checkResults caches a check's result for each value of a column, so that the check runs once per
// value instead of once per node.
type checkResults struct {
	check   *constraint.Check
	column  *column
	byValue []checkResult // by value ID
}

type checkResult struct{ evaluated, met bool }

func (c *checkResults) refresh(f *Fleet) {
	c.column.refresh(f)
	c.byValue = resize(c.byValue, len(c.column.values))
}

// passes reports whether a node passes the check.
func (c *checkResults) passes(slot int32) bool {
	value := c.column.ofSlot[slot]
	if !c.byValue[value].evaluated {
		c.evaluate(value)
	}
	return c.byValue[value].met
}

// passMask returns a bit for each of the 64 nodes in one bitmap word. The bit is set if the node
// passes the check.
func (c *checkResults) passMask(word int32) (met uint64) {
	values := c.column.ofSlot[word*64:]
	for i, value := range values[:min(len(values), 64)] {
		if !c.byValue[value].evaluated {
			c.evaluate(value)
		}
		met |= uint64(boolToUint(c.byValue[value].met)) << (i & 63)
	}
	return met
}

func (c *checkResults) evaluate(value int32) {
	c.byValue[value] = checkResult{true, c.check.Match(c.column.values[value], value != 0)}
}
