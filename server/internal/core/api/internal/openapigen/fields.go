package main

import (
	"math"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/berthd/berth/server/internal/core/api/internal/gateway"
)

// The functions in this file add what the protos specify about a field, and the plugin omits.

// refineRequests refines the parameters and the inline bodies of all operations that have a method.
func refineRequests(paths object) {
	for path := range paths {
		for verb := range paths.object(path) {
			op := paths.object(path).object(verb)
			method, err := methodOf(op)
			if err != nil {
				continue // a hand-written route
			}
			refineParameters(op, method)
			if schema := member(op, "requestBody", "content", "application/json", "schema"); schema != nil {
				refineMessage(schema, method.Input())
			}
		}
	}
}

func refineParameters(op object, method protoreflect.MethodDescriptor) {
	parameters, _ := op["parameters"].([]any)
	for _, item := range parameters {
		p := member(item)
		if p["in"] == "path" && gateway.RouteOf(method).Deep {
			p["x-slashes"] = true
		}
		// A duration in a query may have other units than seconds.
		name, _ := p["name"].(string)
		if f := method.Input().Fields().ByName(protoreflect.Name(name)); f != nil && f.Message() == nil {
			refineValue(p.object("schema"), f)
		}
	}
}

// refineSchemas refines the schemas that are messages.
func refineSchemas(schemas object) {
	for name := range schemas {
		if message, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(name)); err == nil {
			refineMessage(schemas.object(name), message.Descriptor())
		}
	}
}

func refineMessage(schema object, message protoreflect.MessageDescriptor) {
	for i := range message.Fields().Len() {
		f := message.Fields().Get(i)
		property := member(schema, "properties", string(f.Name()))
		if property == nil {
			continue
		}
		if f.HasPresence() && f.Message() == nil {
			property["x-presence"] = true
		}
		refineValue(property, f)
	}
}

// refineValue adds the format and the range of a field's values.
func refineValue(schema object, f protoreflect.FieldDescriptor) {
	switch {
	case f.IsMap():
		schema, f = member(schema, "additionalProperties"), f.MapValue()
	case f.IsList():
		schema = member(schema, "items")
	}
	isString := schema["type"] == "string"
	switch kind := f.Kind(); {
	case kind == protoreflect.Uint32Kind && schema["type"] == "integer":
		schema["minimum"], schema["maximum"] = 0, uint32(math.MaxUint32)
	case !isString:
	case kind == protoreflect.Uint64Kind:
		schema["format"], schema["pattern"] = "uint64", `^[0-9]+$`
	case kind == protoreflect.Int64Kind:
		schema["format"], schema["pattern"] = "int64", `^-?[0-9]+$`
	case kind == protoreflect.BytesKind:
		schema["format"] = "byte"
	case kind != protoreflect.MessageKind:
	case f.Message().FullName() == "google.protobuf.Timestamp":
		schema["format"] = "date-time"
	case f.Message().FullName() == "google.protobuf.Duration":
		schema["pattern"] = `^-?[0-9]+(\.[0-9]{1,9})?s$`
	}
}

// member returns the object at a path below v, or nil if there is none.
func member(v any, path ...string) object {
	var o object
	switch v := v.(type) {
	case object:
		o = v
	case map[string]any:
		o = v
	}
	if len(path) == 0 {
		return o
	}
	return member(o[path[0]], path[1:]...)
}
