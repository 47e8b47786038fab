package provider

import (
	"encoding/json"
	"math/big"
	"reflect"

	"github.com/hashicorp/terraform-plugin-go/tftypes"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// values is an object as encoding/json represents it, with numbers as json.Number. Null attributes
// are absent. A map keeps its null elements, because Terraform expects them in the state.
type values = map[string]any

// plain converts a Terraform value. An unknown value becomes nil, like a null one.
func plain(v tftypes.Value) any {
	if v.IsNull() || !v.IsKnown() {
		return nil
	}
	var (
		text    string
		flag    bool
		number  big.Float
		items   []tftypes.Value
		members map[string]tftypes.Value
	)
	switch {
	case v.As(&text) == nil:
		return text
	case v.As(&flag) == nil:
		return flag
	case v.As(&number) == nil:
		return json.Number(number.Text('f', -1))
	case v.As(&items) == nil:
		list := make([]any, len(items))
		for i, item := range items {
			list[i] = plain(item)
		}
		return list
	}
	_ = v.As(&members) // the schemas have no other type
	object := values{}
	for name, member := range members {
		if value := plain(member); value != nil || v.Type().Is(tftypes.Map{}) {
			object[name] = value
		}
	}
	return object
}

// typed is the inverse of plain.
func typed(t tftypes.Type, v any) tftypes.Value {
	list, isList := t.(tftypes.List)
	if v == nil && isList && list.ElementType.Is(tftypes.Object{}) {
		v = []any{} // a list of blocks is never null
	}
	switch v := v.(type) {
	case []any:
		items := make([]tftypes.Value, len(v))
		for i, item := range v {
			items[i] = typed(list.ElementType, item)
		}
		return tftypes.NewValue(t, items)
	case values:
		members := map[string]tftypes.Value{}
		switch t := t.(type) {
		case tftypes.Object:
			for name, memberType := range t.AttributeTypes {
				members[name] = typed(memberType, v[name])
			}
		case tftypes.Map:
			for name, member := range v {
				members[name] = typed(t.ElementType, member)
			}
		}
		return tftypes.NewValue(t, members)
	case json.Number:
		if t.Is(tftypes.String) { // an amount without a unit, such as 2 cores
			return tftypes.NewValue(t, v.String())
		}
		const precision = 512 // Terraform's own
		number, _, _ := big.ParseFloat(v.String(), 10, precision, big.ToNearestEven)
		return tftypes.NewValue(t, number)
	}
	return tftypes.NewValue(t, v)
}

// declared returns the fields of a resource's state as a file in JSON declares them.
func declared(md protoreflect.MessageDescriptor, state values) values {
	spec := values{}
	for _, f := range fields(md) {
		switch value := state[f.name].(type) {
		case nil:
		case string:
			if spec[f.name] = value; f.isJSON() && json.Valid([]byte(value)) {
				spec[f.name] = json.RawMessage(value)
			}
		case values:
			if f.isBlock() {
				spec[f.name] = declared(f.Message(), value)
			} else {
				spec[f.name] = elements(value)
			}
		case []any:
			if !f.isBlock() {
				spec[f.name] = value
			} else if len(value) > 0 {
				blocks := make([]any, len(value))
				for i := range value {
					blocks[i] = declared(f.Message(), at(value, i))
				}
				spec[f.name] = blocks
			}
		default:
			spec[f.name] = value
		}
	}
	return spec
}

// refresh sets the fields of state in which live differs from expected, which is what state itself
// means once it is parsed. The other fields keep their spelling, such as "1024MiB" for "1GiB".
func refresh(md protoreflect.MessageDescriptor, state, expected, live values) values {
	if state == nil {
		state = values{}
	}
	for _, f := range fields(md) {
		was, want, is := state[f.name], expected[f.name], live[f.name]
		switch {
		case reflect.DeepEqual(want, is):
		case is == nil, isDefault(f, is):
			delete(state, f.name)
		case f.isJSON():
			text, _ := json.Marshal(is) // it was decoded from JSON
			state[f.name] = string(text)
		case f.isBlock() && f.IsList():
			blocks := make([]any, len(is.([]any)))
			for i := range blocks {
				blocks[i] = refresh(f.Message(), at(was, i), at(want, i), at(is, i))
			}
			state[f.name] = blocks
		case f.isBlock():
			state[f.name] = refresh(f.Message(), asValues(was), asValues(want), asValues(is))
		default:
			state[f.name] = is
		}
	}
	return state
}

func isDefault(f field, value any) bool {
	text, _ := json.Marshal(value) // it was decoded from JSON
	return string(text) == f.options.GetDefault()
}

// elements returns the elements of a map attribute that are not null.
func elements(v any) map[string]string {
	all := map[string]string{}
	for name, value := range asValues(v) {
		if s, ok := value.(string); ok {
			all[name] = s
		}
	}
	return all
}

func asValues(v any) values {
	object, _ := v.(values)
	return object
}

// at returns an object of a list, or nil.
func at(list any, i int) values {
	if items, _ := list.([]any); i < len(items) {
		return asValues(items[i])
	}
	return nil
}
