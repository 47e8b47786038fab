package nomad

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/hcl/ast"
	"github.com/hashicorp/hcl/hcl/parser"
	"github.com/zclconf/go-cty/cty"

	"github.com/berthd/berth/internal/workload/convert/translate"
	"github.com/berthd/berth/jobspec"
)

// notHCL1 matches an input variable, and a missing value, which the HCL1 parser would skip.
var notHCL1 = regexp.MustCompile(`\$\{var\.|(?m)^\s*[\w-]+\s*=\s*\}`)

// readHCL1 reads a job in the syntax of Nomad before 1.0, which allows quoted keys and has no
// expressions. It returns nil if src is not such a job.
func readHCL1(src []byte) (root *translate.Node) {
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
	root = &translate.Node{}
	if list, ok := file.Node.(*ast.ObjectList); !ok || !addHCL1Items(root, list, 0) {
		return nil
	}
	return root
}

// addHCL1Items adds the items of a block to n. It returns false if they nest too deeply.
func addHCL1Items(n *translate.Node, list *ast.ObjectList, depth int) bool {
	for _, item := range list.Items {
		var keys []string
		for _, key := range item.Keys {
			keys = append(keys, fmt.Sprint(key.Token.Value()))
		}
		if !addHCL1Value(n, keys[0], strings.Join(keys[1:], "-"), item.Val, depth+1) {
			return false
		}
	}
	last := map[string]*translate.Node{} // a repeated attribute has its last value
	for _, child := range n.Children {
		last[child.Name] = child
	}
	n.Children = slices.DeleteFunc(n.Children, func(child *translate.Node) bool {
		return child.Kind == translate.ScalarNode && last[child.Name].Kind == translate.ScalarNode && last[child.Name] != child
	})
	return true
}

func addHCL1Value(n *translate.Node, name, label string, value ast.Node, depth int) bool {
	line := value.Pos().Line
	switch v := value.(type) {
	case *ast.ObjectType:
		return depth < jobspec.MaxDepth && addHCL1Items(n.Add(name, label, line), v.List, depth)
	case *ast.ListType:
		list := n.Add(name, label, line)
		list.Kind = translate.ListNode
		for _, item := range v.List {
			if depth >= jobspec.MaxDepth || !addHCL1Value(list, name, "", item, depth+1) {
				return false
			}
		}
	case *ast.LiteralType:
		switch literal := v.Token.Value().(type) {
		case bool:
			n.AddValue(name, line, cty.BoolVal(literal))
		case int64:
			n.AddValue(name, line, cty.NumberIntVal(literal))
		case string:
			n.AddValue(name, line, cty.StringVal(literal))
		default:
			n.AddValue(name, line, cty.StringVal(v.Token.Text))
		}
	}
	return true
}
