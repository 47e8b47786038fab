package translate

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"

	"github.com/zclconf/go-cty/cty"
	"go.yaml.in/yaml/v4"

	"github.com/berthd/berth/internal/lib/invisible"
	"github.com/berthd/berth/internal/workload/convert/format"
	"github.com/berthd/berth/jobspec"
)

var tabIndent = regexp.MustCompile(`(?m)^ *\t[ \t]*[\w"-]`)

// MaxCollection bounds the entries of a list or an object.
const MaxCollection = 4096

// YAMLSize sums the values and bytes of YAML documents.
type YAMLSize struct{ Values, Bytes int }

// Measure counts n with its aliases expanded. The limits also end a recursive alias.
func (l *YAMLSize) Measure(n *yaml.Node, depth int) error {
	l.Values, l.Bytes = l.Values+1, l.Bytes+len(n.Value)
	switch {
	case depth > jobspec.MaxDepth:
		return fmt.Errorf("line %d: lists and objects nest deeper than %d", n.Line, jobspec.MaxDepth)
	case l.Values > jobspec.MaxNodes || l.Bytes > jobspec.MaxWork:
		return fmt.Errorf("more than %d values or %d MiB after expanding aliases", jobspec.MaxNodes, jobspec.MaxWork>>20)
	case n.Kind == yaml.SequenceNode && len(n.Content) > MaxCollection || len(n.Content) > 2*MaxCollection:
		return fmt.Errorf("line %d: a list or object has more than %d entries", n.Line, MaxCollection)
	case n.Kind == yaml.AliasNode && n.Alias != nil:
		return l.Measure(n.Alias, depth+1)
	}
	for i, child := range n.Content {
		if name, column := invisible.Find(child.Value); column > 0 && n.Kind == yaml.MappingNode && i%2 == 0 && child.Style == 0 {
			return fmt.Errorf("line %d: the key or its indentation has %s", child.Line, name)
		}
		if err := l.Measure(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

// YAMLItems returns the elements of a list, or else the value itself.
func YAMLItems(n *yaml.Node) []*yaml.Node {
	switch {
	case n == nil:
		return nil
	case n.Kind == yaml.AliasNode:
		return YAMLItems(n.Alias)
	case n.Kind == yaml.SequenceNode:
		return n.Content
	}
	return []*yaml.Node{n}
}

// YAMLFields returns the keys and values of an object, including merged ones.
func YAMLFields(n *yaml.Node) map[string][2]*yaml.Node {
	fields := map[string][2]*yaml.Node{}
	for _, m := range YAMLItems(n) {
		if m.Kind == yaml.AliasNode {
			m = m.Alias
		}
		for i := 0; m.Kind == yaml.MappingNode && i+1 < len(m.Content); i += 2 {
			if key := m.Content[i]; key.Value != "<<" {
				fields[key.Value] = [2]*yaml.Node{key, m.Content[i+1]}
				continue
			}
			for name, field := range YAMLFields(m.Content[i+1]) {
				fields[name] = cmp.Or(fields[name], field)
			}
		}
	}
	return fields
}

// AddJSON appends a decoded value to n. written is the value in the file, if it is known.
func (n *Node) AddJSON(name string, line int, value any, written *yaml.Node) {
	switch v := value.(type) {
	case string:
		n.AddValue(name, line, cty.StringVal(v))
	case bool:
		n.AddValue(name, line, cty.BoolVal(v))
	case json.Number:
		n.AddValue(name, line, cty.MustParseNumberVal(v.String()))
	case map[string]any:
		child, fields := n.Add(name, "", line), YAMLFields(written)
		for _, key := range SortedKeys(v) {
			if field := fields[key]; field[0] != nil {
				child.AddJSON(key, field[0].Line, v[key], field[1])
			} else {
				child.AddJSON(key, line, v[key], nil)
			}
		}
	case []any:
		child, items := n.Add(name, "", line), YAMLItems(written)
		child.Kind = ListNode
		for i, item := range v {
			if len(items) == len(v) {
				child.AddJSON(name, items[i].Line, item, items[i])
			} else {
				child.AddJSON(name, line, item, nil)
			}
		}
	}
}

// Patterns that explain YAML errors.
var (
	helmAction = regexp.MustCompile(`\{\{-? *(\.Values|\.Release|\.Chart|include |template |toYaml )`)
	JSONString = regexp.MustCompile(`"([^"\\]|\\.)*"`)
)

// YAMLError adds the likely cause to a syntax error.
func YAMLError(err error, src []byte) error {
	if at := tabIndent.FindIndex(src); at != nil {
		err = fmt.Errorf("%w; line %d is indented with a tab, but YAML allows only spaces", err, bytes.Count(src[:at[0]], []byte("\n"))+1)
	}
	return WithHelmCause(format.WithInvisibleCause(err, src), src)
}

// WithHelmCause explains err if src is an unrendered Helm template.
func WithHelmCause(err error, src []byte) error {
	if helmAction.Match(src) {
		return fmt.Errorf("%w; the file looks like a Helm template, so convert the output of helm template instead", err)
	}
	return err
}
