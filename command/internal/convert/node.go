package convert

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/zclconf/go-cty/cty"
)

// node is a setting of the input: a scalar, a list, or a block or object. Accessors mark the
// nodes that they return as used. A nil node is an absent setting, and all methods accept it.
type node struct {
	name  string
	label string
	path  string
	line  int
	// file is set if the setting is not in the first input file.
	file string

	kind     nodeKind
	scalar   cty.Value
	children []*node

	// err is why the value could not be evaluated. Accessors treat such a node as absent.
	err  error
	used bool
}

type nodeKind int

const (
	objectNode nodeKind = iota
	listNode
	scalarNode
)

// add appends a child to n.
func (n *node) add(name, label string, line int) *node {
	child := &node{name: name, label: label, line: line, path: n.path, file: n.file}
	if n.kind != listNode {
		child.path = strings.Trim(strings.Join([]string{n.path, name, label}, "."), ".")
	}
	n.children = append(n.children, child)
	return child
}

// addValue appends a value to n, unless it is null.
func (n *node) addValue(name string, line int, v cty.Value) {
	if v.IsNull() {
		return
	}
	child := n.add(name, "", line)
	switch t := v.Type(); {
	case t.IsPrimitiveType():
		child.kind, child.scalar = scalarNode, v
	case t.IsObjectType() || t.IsMapType():
		values := v.AsValueMap()
		for _, key := range slices.Sorted(maps.Keys(values)) {
			child.addValue(key, line, values[key])
		}
	default:
		child.kind = listNode
		for _, item := range v.AsValueSlice() {
			child.addValue(name, line, item)
		}
	}
}

func (n *node) items() []*node {
	if n == nil {
		return nil
	}
	return n.children
}

// ignore marks n and everything in it as used.
func (n *node) ignore() {
	if n != nil {
		n.used = true
		for _, child := range n.children {
			child.ignore()
		}
	}
}

// peek returns the first child with the given name, without marking it.
func (n *node) peek(name string) *node {
	for _, child := range n.items() {
		if child.name == name && child.err == nil {
			return child
		}
	}
	return nil
}

// all returns the children of the given kind with one of the names. A list counts as its elements.
func (n *node) all(kind nodeKind, names ...string) (found []*node) {
	for _, child := range n.items() {
		switch {
		case child.err != nil || !slices.Contains(names, child.name):
		case child.kind == listNode:
			child.used = true
			found = append(found, child.all(kind, names...)...)
		case child.kind == kind:
			child.used = true
			found = append(found, child)
		}
	}
	return found
}

func (n *node) blocks(names ...string) []*node { return n.all(objectNode, names...) }

// block returns the first block with the given name. Further ones remain unused.
func (n *node) block(name string) *node {
	found := n.blocks(name)
	if len(found) == 0 {
		return nil
	}
	for _, extra := range found[1:] {
		extra.used = false
	}
	return found[0]
}

// get returns the scalar with the first of the names that is set.
func (n *node) get(names ...string) *node {
	for _, name := range names {
		if child := n.peek(name); child != nil && child.kind == scalarNode {
			child.used = true
			return child
		}
	}
	return nil
}

// entries returns the scalars in all blocks with the given name. Later entries replace earlier ones.
func (n *node) entries(name string) (entries []*node) {
	index := map[string]int{}
	for _, b := range n.blocks(name) {
		for _, entry := range b.children {
			if entry.kind != scalarNode {
				continue
			}
			entry.used = true
			if i, ok := index[entry.name]; ok {
				entries[i] = entry
				continue
			}
			index[entry.name], entries = len(entries), append(entries, entry)
		}
	}
	return entries
}

// texts returns the elements of a list of scalars.
func (n *node) texts(name string) (texts []string) {
	for _, item := range n.all(scalarNode, name) {
		texts = append(texts, item.text())
	}
	return texts
}

// text returns a scalar as a string.
func (n *node) text() string {
	switch {
	case n == nil || n.kind != scalarNode:
		return ""
	case n.scalar.Type() == cty.Number:
		return n.scalar.AsBigFloat().Text('f', -1)
	case n.scalar.Type() == cty.Bool:
		return strconv.FormatBool(n.scalar.True())
	}
	return n.scalar.AsString()
}

// walk calls visit for the text of every scalar below n.
func (n *node) walk(visit func(text string)) {
	if n.kind == scalarNode {
		visit(n.text())
	}
	for _, child := range n.children {
		child.walk(visit)
	}
}

// inherited returns a setting from the first block that has it, and marks the setting as used in
// every block.
func inherited(name string, blocks ...*node) (found *node) {
	for _, b := range slices.Backward(blocks) {
		if n := b.get(name); n != nil {
			found = n
		}
	}
	return found
}

// skipDefault marks a setting as used if it has the value that Berth implies.
func skipDefault(n *node, name, value string) {
	if n.peek(name).text() == value {
		n.get(name)
	}
}
