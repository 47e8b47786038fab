package main

import (
	"cmp"
	"maps"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
)

// addKinds repeats the generic routes of resources for each kind, with the type of its spec and an example.
func addKinds(doc object) {
	paths, schemas := doc.object("paths"), doc.object("components").object("schemas")
	for _, kind := range resource.Kinds() {
		name := kind.About().Name
		spec := object{"type": "object", "properties": object{"spec": messageSchema(kind.New().ProtoReflect().Descriptor(), schemas)}}
		schemas["resource."+name] = object{"description": kind.About().Description, "allOf": []any{ref("berth.v1.Resource"), spec}}
		typed := ref("resource." + name)
		extend := func(base string, properties object) object {
			return object{"allOf": []any{ref("berth.v1." + base), object{"type": "object", "properties": properties}}}
		}
		list, item := paths.object("/v1/resources/{kind}"), paths.object("/v1/resources/{kind}/{name}")
		put := specialize(item.object("put"), name, extend("SetResourceResponse", object{"resource": typed, "previous": typed}))
		body := put.object("requestBody").object("content").object("application/json")["schema"]
		put["requestBody"] = object{"required": true, "content": content("application/json", object{"allOf": []any{body, spec}})}
		member(put, "requestBody", "content", "application/json")["example"] = object{"spec": kind.Describe().GetExample().AsMap()}
		put["parameters"] = []any{object{
			"name": "name", "in": "path", "required": true, "schema": object{"type": "string"}, "example": cmp.Or(kind.About().FixedName, "example"),
		}}
		paths["/v1/resources/"+name] = object{
			"get": specialize(list.object("get"), name, extend("ListResourcesResponse", object{"resources": object{"type": "array", "items": typed}})),
		}
		paths["/v1/resources/"+name+"/{name}"] = object{
			"get": specialize(item.object("get"), name, typed), "put": put,
			"delete": specialize(item.object("delete"), name, extend("DeleteResourceResponse", object{"pending": typed})),
		}
	}
}

// specialize returns a copy of a generic operation for one kind.
func specialize(generic object, kind string, response object) object {
	op, ok := maps.Clone(generic), maps.Clone(generic.object("responses").object("200"))
	ok["content"] = content("application/json", response)
	op["operationId"], op["responses"] = generic["operationId"].(string)+"_"+kind, object{"200": ok, "default": errorResponse()}
	var parameters []any
	for _, p := range generic["parameters"].([]any) {
		if p.(map[string]any)["name"] != "kind" {
			parameters = append(parameters, p)
		}
	}
	op["parameters"] = parameters
	return op
}

// messageSchema returns a reference to a message. The plugin describes only the messages of RPCs, so
// a missing one is added to schemas.
func messageSchema(m protoreflect.MessageDescriptor, schemas object) object {
	name := string(m.FullName())
	if name == "google.protobuf.Struct" {
		return object{"type": "object"}
	}
	if m.ParentFile().Package() == "google.protobuf" { // durations and times
		return object{"type": "string"}
	}
	if schemas[name] == nil {
		properties := object{}
		schemas[name] = object{"type": "object", "properties": properties}
		for i := range m.Fields().Len() {
			switch f := m.Fields().Get(i); {
			case f.IsMap():
				properties[string(f.Name())] = object{"type": "object", "additionalProperties": valueSchema(f.MapValue(), schemas)}
			case f.IsList():
				properties[string(f.Name())] = object{"type": "array", "items": valueSchema(f, schemas)}
			default:
				properties[string(f.Name())] = valueSchema(f, schemas)
			}
		}
	}
	return ref(name)
}

func valueSchema(f protoreflect.FieldDescriptor, schemas object) object {
	switch f.Kind() {
	case protoreflect.MessageKind:
		return messageSchema(f.Message(), schemas)
	case protoreflect.BoolKind:
		return object{"type": "boolean"}
	case protoreflect.Int32Kind, protoreflect.Uint32Kind:
		return object{"type": "integer"}
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return object{"type": "number"}
	}
	return object{"type": "string"} // also enums and 64-bit numbers
}
