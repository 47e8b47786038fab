package rpc

import (
	"encoding/base64"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// plainValue converts a field to plain Go values as in its JSON form: enums by name, times and
// durations as text. Unlike in JSON, 64-bit numbers stay numbers, and absent messages have empty
// fields, so that expressions need no presence checks.
func plainValue(field protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch {
	case field.IsList():
		list := make([]any, v.List().Len())
		for i := range list {
			list[i] = plainElement(field, v.List().Get(i))
		}
		return list
	case field.IsMap():
		m := make(map[string]any, v.Map().Len())
		v.Map().Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
			m[k.String()] = plainElement(field.MapValue(), v)
			return true
		})
		return m
	}
	return plainElement(field, v)
}

func plainElement(field protoreflect.FieldDescriptor, v protoreflect.Value) any {
	switch field.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return plainMessage(v.Message())
	case protoreflect.EnumKind:
		if name := field.Enum().Values().ByNumber(v.Enum()); name != nil {
			return string(name.Name())
		}
		return int32(v.Enum())
	case protoreflect.BytesKind:
		return base64.StdEncoding.EncodeToString(v.Bytes())
	}
	return v.Interface()
}

func plainMessage(m protoreflect.Message) any {
	switch v := m.Interface().(type) {
	case *timestamppb.Timestamp:
		if v == nil {
			return ""
		}
		return v.AsTime().Format(time.RFC3339Nano)
	case *durationpb.Duration:
		return strconv.FormatFloat(v.AsDuration().Seconds(), 'f', -1, 64) + "s"
	case *structpb.Struct:
		return v.AsMap()
	case *structpb.Value:
		return v.AsInterface()
	}
	form := make(map[string]any, m.Descriptor().Fields().Len())
	for i := range m.Descriptor().Fields().Len() {
		field := m.Descriptor().Fields().Get(i)
		form[string(field.Name())] = plainValue(field, m.Get(field))
	}
	return form
}

// isWellKnownType reports whether a message is represented as something other than a map of its fields.
func isWellKnownType(m protoreflect.MessageDescriptor) bool {
	return strings.HasPrefix(string(m.FullName()), "google.protobuf.")
}
