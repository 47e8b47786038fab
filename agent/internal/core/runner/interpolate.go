package runner

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/workload/placeholder"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// interpolator holds the values that ${...} can refer to in a task's env and config.
type interpolator struct {
	node *berthv1.Node
	env  map[string]string
}

// lookup resolves a name: node.*, the node's meta.*, attr.* or a bare attribute, and env.* or a
// bare variable.
func (n interpolator) lookup(name string) (string, bool) {
	if v, ok := n.env[strings.TrimPrefix(name, "env.")]; ok {
		return v, true
	}
	switch name {
	case "node.id":
		return n.node.GetId(), true
	case "node.name":
		return n.node.GetName(), true
	case "node.pool":
		return n.node.GetPool(), true
	case "node.arch":
		return n.node.GetArch(), true
	case "node.address":
		return n.node.GetAddress(), true
	}
	if key, ok := strings.CutPrefix(name, "meta."); ok {
		v, ok := n.node.GetMeta()[key]
		return v, ok
	}
	v, ok := n.node.GetAttributes()[strings.TrimPrefix(name, "attr.")]
	return v, ok
}

// expand resolves the ${...} references in text. field locates the text in errors.
func (n interpolator) expand(field, text string) (string, error) {
	out, err := placeholder.Expand(text, n.lookup)
	if err != nil {
		return "", problem.New(problem.Invalid, field, "%w on this node", err).
			WithRemedy("correct the name, or add a constraint on the attribute")
	}
	return out, nil
}

// expandStruct returns a copy of a config block with every string expanded.
func (n interpolator) expandStruct(field string, s *structpb.Struct) (*structpb.Struct, error) {
	if s == nil {
		return nil, nil
	}
	out := &structpb.Struct{Fields: make(map[string]*structpb.Value, len(s.GetFields()))}
	for _, key := range slices.Sorted(maps.Keys(s.GetFields())) {
		v, err := n.expandValue(field+"."+key, s.GetFields()[key])
		if err != nil {
			return nil, err
		}
		out.Fields[key] = v
	}
	return out, nil
}

func (n interpolator) expandValue(field string, v *structpb.Value) (*structpb.Value, error) {
	switch k := v.GetKind().(type) {
	case *structpb.Value_StringValue:
		text, err := n.expand(field, k.StringValue)
		return structpb.NewStringValue(text), err
	case *structpb.Value_StructValue:
		s, err := n.expandStruct(field, k.StructValue)
		return structpb.NewStructValue(s), err
	case *structpb.Value_ListValue:
		list := &structpb.ListValue{}
		for i, item := range k.ListValue.GetValues() {
			v, err := n.expandValue(fmt.Sprintf("%s[%d]", field, i), item)
			if err != nil {
				return nil, err
			}
			list.Values = append(list.Values, v)
		}
		return structpb.NewListValue(list), nil
	}
	return v, nil
}

// clip shortens untrusted text for use in a message.
func clip(s string) string {
	if len(s) > 80 {
		return s[:77] + "..."
	}
	return s
}
