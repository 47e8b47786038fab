package convert

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/hcl/ast"
	"github.com/hashicorp/hcl/hcl/parser"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/jobspec"
)

// notHCL1 matches an input variable, and a missing value, which the HCL1 parser would skip.
var notHCL1 = regexp.MustCompile(`\$\{var\.|(?m)^\s*[\w-]+\s*=\s*\}`)

// readHCL1 reads a job in the syntax of Nomad before 1.0, which allows quoted keys and has no
// expressions. It returns nil if src is not such a job.
func readHCL1(src []byte) (root *node) {
	if bytes.Count(src, []byte("{"))+bytes.Count(src, []byte("[")) > jobspec.MaxOperators || notHCL1.Match(src) {
		return nil
	}
	defer func() {
		if recover() != nil { // the library panics on invalid literals
			root = nil
		}
	}()
	file, err := parser.Parse(src)
	if err != nil {
		return nil
	}
	root = &node{}
	if list, ok := file.Node.(*ast.ObjectList); !ok || !addHCL1Items(root, list, 0) {
		return nil
	}
	return root
}

// addHCL1Items adds the items of a block to n. It returns false if they nest too deeply.
func addHCL1Items(n *node, list *ast.ObjectList, depth int) bool {
	for _, item := range list.Items {
		var keys []string
		for _, key := range item.Keys {
			keys = append(keys, fmt.Sprint(key.Token.Value()))
		}
		if !addHCL1Value(n, keys[0], strings.Join(keys[1:], "-"), item.Val, depth+1) {
			return false
		}
	}
	last := map[string]*node{} // a repeated attribute has its last value
	for _, child := range n.children {
		last[child.name] = child
	}
	n.children = slices.DeleteFunc(n.children, func(child *node) bool {
		return child.kind == scalarNode && last[child.name].kind == scalarNode && last[child.name] != child
	})
	return true
}

func addHCL1Value(n *node, name, label string, value ast.Node, depth int) bool {
	line := value.Pos().Line
	switch v := value.(type) {
	case *ast.ObjectType:
		return depth < jobspec.MaxDepth && addHCL1Items(n.add(name, label, line), v.List, depth)
	case *ast.ListType:
		list := n.add(name, label, line)
		list.kind = listNode
		for _, item := range v.List {
			if depth >= jobspec.MaxDepth || !addHCL1Value(list, name, "", item, depth+1) {
				return false
			}
		}
	case *ast.LiteralType:
		switch literal := v.Token.Value().(type) {
		case bool:
			n.addValue(name, line, cty.BoolVal(literal))
		case int64:
			n.addValue(name, line, cty.NumberIntVal(literal))
		case string:
			n.addValue(name, line, cty.StringVal(literal))
		default:
			n.addValue(name, line, cty.StringVal(v.Token.Text))
		}
	}
	return true
}
