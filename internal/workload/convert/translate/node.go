package translate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/jobspec"
)

// Node is a setting of the input: a scalar, a list, or a block or object. Accessors mark the
// nodes that they return as used. A nil node is an absent setting, and all methods accept it.
type Node struct {
	Name  string
	Label string
	Path  string
	Line  int
	// File is set if the setting is not in the first input file.
	File string

	Kind     nodeKind
	Scalar   cty.Value
	Children []*Node

	// Err is why the value could not be evaluated. Accessors treat such a node as absent.
	Err  error
	Used bool
}

type nodeKind int

// The kinds of nodes.
const (
	objectNode nodeKind = iota
	ListNode
	ScalarNode
)

// Add appends a child to n.
func (n *Node) Add(name, label string, line int) *Node {
	child := &Node{Name: name, Label: label, Line: line, Path: n.Path, File: n.File}
	if n.Kind != ListNode {
		child.Path = strings.Trim(strings.Join([]string{n.Path, name, label}, "."), ".")
	}
	n.Children = append(n.Children, child)
	return child
}

// AddValue appends a value to n, unless it is null.
func (n *Node) AddValue(name string, line int, v cty.Value) {
	if v.IsNull() {
		return
	}
	child := n.Add(name, "", line)
	switch t := v.Type(); {
	case t.IsPrimitiveType():
		child.Kind, child.Scalar = ScalarNode, v
	case t.IsObjectType() || t.IsMapType():
		values := v.AsValueMap()
		for _, key := range slices.Sorted(maps.Keys(values)) {
			child.AddValue(key, line, values[key])
		}
	default:
		child.Kind = ListNode
		for _, item := range v.AsValueSlice() {
			child.AddValue(name, line, item)
		}
	}
}

// Items returns the elements of a list, or the children of an object.
func (n *Node) Items() []*Node {
	if n == nil {
		return nil
	}
	return n.Children
}

// Ignore marks n and everything in it as used.
func (n *Node) Ignore() {
	if n != nil {
		n.Used = true
		for _, child := range n.Children {
			child.Ignore()
		}
	}
}

// Peek returns the first child with the given name, without marking it.
func (n *Node) Peek(name string) *Node {
	for _, child := range n.Items() {
		if child.Name == name && child.Err == nil {
			return child
		}
	}
	return nil
}

// All returns the children of the given kind with one of the names. A list counts as its elements.
func (n *Node) All(kind nodeKind, names ...string) (found []*Node) {
	for _, child := range n.Items() {
		switch {
		case child.Err != nil || !slices.Contains(names, child.Name):
		case child.Kind == ListNode:
			child.Used = true
			found = append(found, child.All(kind, names...)...)
		case child.Kind == kind:
			child.Used = true
			found = append(found, child)
		}
	}
	return found
}

// Blocks returns the objects that have one of the names.
func (n *Node) Blocks(names ...string) []*Node { return n.All(objectNode, names...) }

// Block returns the first block with the given name. Further ones remain unused.
func (n *Node) Block(name string) *Node {
	found := n.Blocks(name)
	if len(found) == 0 {
		return nil
	}
	for _, extra := range found[1:] {
		extra.Used = false
	}
	return found[0]
}

// Get returns the scalar with the first of the names that is set.
func (n *Node) Get(names ...string) *Node {
	for _, name := range names {
		if child := n.Peek(name); child != nil && child.Kind == ScalarNode {
			child.Used = true
			return child
		}
	}
	return nil
}

// Entries returns the scalars in all blocks with the given name. Later entries replace earlier ones.
func (n *Node) Entries(name string) (entries []*Node) {
	index := map[string]int{}
	for _, b := range n.Blocks(name) {
		for _, entry := range b.Children {
			if entry.Kind != ScalarNode {
				continue
			}
			entry.Used = true
			if i, ok := index[entry.Name]; ok {
				entries[i] = entry
				continue
			}
			index[entry.Name], entries = len(entries), append(entries, entry)
		}
	}
	return entries
}

// Texts returns the elements of a list of scalars.
func (n *Node) Texts(name string) (texts []string) {
	for _, item := range n.All(ScalarNode, name) {
		texts = append(texts, item.Text())
	}
	return texts
}

// Text returns a scalar as a string.
func (n *Node) Text() string {
	switch {
	case n == nil || n.Kind != ScalarNode:
		return ""
	case n.Scalar.Type() == cty.Number:
		return n.Scalar.AsBigFloat().Text('f', -1)
	case n.Scalar.Type() == cty.Bool:
		return strconv.FormatBool(n.Scalar.True())
	}
	return n.Scalar.AsString()
}

// Walk calls visit for the text of every scalar below n.
func (n *Node) Walk(visit func(text string)) {
	if n.Kind == ScalarNode {
		visit(n.Text())
	}
	for _, child := range n.Children {
		child.Walk(visit)
	}
}

// Inherited returns a setting from the first block that has it, and marks the setting as used in
// every block.
func Inherited(name string, blocks ...*Node) (found *Node) {
	for _, b := range slices.Backward(blocks) {
		if n := b.Get(name); n != nil {
			found = n
		}
	}
	return found
}

// SkipDefault marks a setting as used if it has the value that Berth implies.
func SkipDefault(n *Node, name, value string) {
	if n.Peek(name).Text() == value {
		n.Get(name)
	}
}

// CheckWidth bounds the settings in each block, because the translation searches them repeatedly.
func (n *Node) CheckWidth() error {
	if limit := map[nodeKind]int{objectNode: jobspec.MaxEntries, ListNode: MaxCollection}[n.Kind]; len(n.Children) > limit {
		return fmt.Errorf("line %d: %s has more than %d entries", n.Line, cmp.Or(Printable(n.Name), "the file"), limit)
	}
	for _, child := range n.Children {
		if err := child.CheckWidth(); err != nil {
			return err
		}
	}
	return nil
}

// TrimPaths removes prefix from the paths below n.
func (n *Node) TrimPaths(prefix string) {
	for _, child := range n.Children {
		child.Path = strings.TrimPrefix(child.Path, prefix)
		child.TrimPaths(prefix)
	}
}
