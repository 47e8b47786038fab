package api

import (
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// finder finds the messages of some types in a response. It uses reflection, so new responses are covered by default.
type finder struct {
	types map[protoreflect.FullName]bool
	// fields maps a message descriptor to its fields that can hold one of the types, at any depth.
	fields sync.Map
}

func newFinder(types ...proto.Message) *finder {
	f := &finder{types: map[protoreflect.FullName]bool{}}
	for _, m := range types {
		f.types[proto.MessageName(m)] = true
	}
	return f
}

// edited returns m with edit applied to the messages that are selected. It copies m only if there are any.
func (f *finder) edited(m proto.Message, selected func(proto.Message) bool, edit func(proto.Message)) proto.Message {
	found := false
	if f.each(m.ProtoReflect(), func(item proto.Message) { found = found || selected(item) }); !found {
		return m
	}
	m = proto.Clone(m)
	f.each(m.ProtoReflect(), func(item proto.Message) {
		if selected(item) {
			edit(item)
		}
	})
	return m
}

func (f *finder) each(m protoreflect.Message, visit func(proto.Message)) {
	if !m.IsValid() {
		return
	}
	if f.types[m.Descriptor().FullName()] {
		visit(m.Interface())
		return
	}
	for _, field := range f.fieldsOf(m.Descriptor()) {
		switch value := m.Get(field); {
		case !m.Has(field):
		case field.IsList():
			for i := range value.List().Len() {
				f.each(value.List().Get(i).Message(), visit)
			}
		case field.IsMap():
			for _, item := range value.Map().Range {
				f.each(item.Message(), visit)
			}
		default:
			f.each(value.Message(), visit)
		}
	}
}

func (f *finder) fieldsOf(m protoreflect.MessageDescriptor) (fields []protoreflect.FieldDescriptor) {
	if cached, ok := f.fields.Load(m); ok {
		return cached.([]protoreflect.FieldDescriptor)
	}
	for i := range m.Fields().Len() {
		if field := m.Fields().Get(i); f.holds(field.Message(), map[protoreflect.FullName]bool{}) {
			fields = append(fields, field)
		}
	}
	f.fields.Store(m, fields)
	return fields
}

func (f *finder) holds(m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if m == nil || seen[m.FullName()] {
		return false
	}
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		if f.holds(m.Fields().Get(i).Message(), seen) {
			return true
		}
	}
	return f.types[m.FullName()]
}
