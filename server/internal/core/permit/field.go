package permit

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/server/internal/core/fsm"
)

// Field is a string field of a request. The zero value is a missing field, which reads as empty.
type Field struct {
	message protoreflect.Message
	field   protoreflect.FieldDescriptor
}

// FieldOf finds a string field in req or, failing that, in a message that req holds directly.
func FieldOf(req proto.Message, name protoreflect.Name) Field {
	m := req.ProtoReflect()
	fields := m.Descriptor().Fields()
	if f := fields.ByName(name); f != nil {
		return Field{m, f}
	}
	for i := range fields.Len() {
		if child := fields.Get(i); child.Message() != nil && child.Cardinality() != protoreflect.Repeated && m.Has(child) {
			if f := child.Message().Fields().ByName(name); f != nil {
				return Field{m.Get(child).Message(), f}
			}
		}
	}
	return Field{}
}

// Get returns the field's value.
func (f Field) Get() string {
	if f.field == nil {
		return ""
	}
	return f.message.Get(f.field).String()
}

// Set changes the request. The field must exist.
func (f Field) Set(value string) { f.message.Set(f.field, protoreflect.ValueOfString(value)) }

// NamespaceOf returns the namespace of a request, or of the object in the request.
func NamespaceOf(req proto.Message) string {
	return cmp.Or(FieldOf(req, "namespace").Get(), fsm.DefaultNamespace)
}
