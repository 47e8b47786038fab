package jobspec

import (
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/jobspec/internal/schema"
	"github.com/berthd/berth/jobspec/internal/tree"
)

// encode converts a message to a tree with spec names and units, omitting fields that servers set.
// With hcl, messages become labelled blocks. Otherwise a list of messages becomes a list of
// objects that contain their labels.
func encode(msg protoreflect.Message, hcl bool) *tree.Node {
	m := schema.Of(msg.Descriptor())
	n := &tree.Node{Kind: tree.Object, Body: hcl}
	for _, f := range m.Fields {
		if f.Kind == schema.Internal || hcl && f == m.Label || !msg.Has(f.Desc) {
			continue
		}
		value := msg.Get(f.Desc)
		switch {
		case f.Kind == schema.Scalar && f.List:
			n.Add(f.Name, scalarList(f, value.List()))
		case f.Kind == schema.Scalar:
			n.Add(f.Name, f.Human(value))
		case f.Kind == schema.Map:
			n.Members = append(n.Members, &tree.Member{Name: f.Name, Block: hcl, Value: mapNode(value.Map())})
		case f.Kind == schema.Free:
			n.Members = append(n.Members, &tree.Member{Name: f.Name, Block: hcl, Value: freeFormNode(msg, f, hcl)})
		case f.List:
			n.Members = append(n.Members, encodeList(f, value.List(), hcl)...)
		default:
			n.Members = append(n.Members, &tree.Member{Name: f.Name, Block: hcl, Value: encode(value.Message(), hcl)})
		}
	}
	return n
}

func scalarList(f *schema.Field, list protoreflect.List) *tree.Node {
	n := &tree.Node{Kind: tree.List}
	for i := range list.Len() {
		n.Items = append(n.Items, f.Human(list.Get(i)))
	}
	return n
}

func mapNode(entries protoreflect.Map) *tree.Node {
	values := map[string]*tree.Node{}
	for k, v := range entries.Range {
		values[k.String()] = tree.Str(v.String())
		if _, isText := v.Interface().(string); !isText {
			values[k.String()].Kind = tree.Number
		}
	}
	n := &tree.Node{Kind: tree.Object}
	for _, k := range sortedKeys(values) {
		n.Add(k, values[k])
	}
	return n
}

// freeFormNode encodes a driver's config, using the driver's schema if the config conforms to it.
func freeFormNode(msg protoreflect.Message, f *schema.Field, hcl bool) *tree.Node {
	s, _ := msg.Get(f.Desc).Message().Interface().(*structpb.Struct)
	if config := configFor(msg, f); config != nil {
		text, err := protojson.Marshal(s)
		if err == nil && protojson.Unmarshal(text, config.Interface()) == nil && proto.Equal(structOf(config), s) {
			return encode(config, hcl)
		}
	}
	return objectOf(s)
}

func encodeList(f *schema.Field, list protoreflect.List, hcl bool) []*tree.Member {
	m := f.Message()
	if !hcl {
		n := &tree.Node{Kind: tree.List}
		for i := range list.Len() {
			n.Items = append(n.Items, encode(list.Get(i).Message(), false))
		}
		return []*tree.Member{{Name: f.Name, Value: n}}
	}
	var members []*tree.Member
	for i := range list.Len() {
		element := list.Get(i).Message()
		member := &tree.Member{Name: f.Name, Block: true, Value: encode(element, true)}
		if m.Label != nil {
			member.Labels = []tree.Label{{Text: labelOf(m, element)}}
		}
		members = append(members, member)
	}
	return members
}
