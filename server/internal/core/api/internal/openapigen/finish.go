package main

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// object is a JSON object.
type object = jsonObject

type jsonObject map[string]any

// object returns an object member, creating it if it is missing.
func (o jsonObject) object(name string) jsonObject {
	switch m := o[name].(type) {
	case jsonObject:
		return m
	case map[string]any:
		o[name] = jsonObject(m)
		return m
	}
	m := jsonObject{}
	o[name] = m
	return m
}

const description = "Every method of Berth's gRPC services as REST/JSON.\n\n" +
	"Any server accepts any request, and forwards it to the leader if necessary. Reads accept `index` and `wait` " +
	"(block until the result has changed since that revision or the wait has expired), `stale` (answer from the " +
	"receiving server's local state) and `consistent` (the leader confirms its leadership first). " +
	"Lists accept `prefix`, `filter`, `page_size` and `page_token`.\n\n" +
	"Fields are named as in the schema, and empty ones are included. 64-bit numbers are strings. " +
	"Unknown fields and parameters are rejected. Every error response is an Error."

func info() object {
	return object{
		"title":       "Berth API",
		"version":     "v1",
		"description": description,
		"license":     object{"name": "Apache License 2.0", "identifier": "Apache-2.0"},
	}
}

// finishPaths corrects the operations where the plugin lacks information.
func finishPaths(paths object) error {
	for path := range paths {
		item := paths.object(path)
		for verb := range item {
			op := item.object(verb)
			method, err := methodOf(op)
			if err != nil {
				return fmt.Errorf("%s %s: %w", verb, path, err)
			}
			finishOperation(op, method)
		}
	}
	// Two templates for one path are not allowed, and a dot in a name confuses tools.
	put := paths.object("/v1/namespaces/{namespace.name}").object("put")
	put["parameters"] = []any{
		object{"name": "name", "in": "path", "required": true, "schema": object{"type": "string"}},
		parameter("query", "create_only", "Fail if the namespace exists.", "boolean"),
	}
	paths.object("/v1/namespaces/{name}")["put"] = put
	delete(paths, "/v1/namespaces/{namespace.name}")

	for path, verbs := range handwrittenRoutes() {
		for verb, op := range verbs {
			op.object("responses")["default"] = errorResponse()
			paths.object(path)[verb] = op
		}
	}
	paths.object("/v1/health").object("get").object("responses")["503"] = object{
		"description": "The server cannot serve requests; see reason.",
		"content":     content("application/json", ref("berth.v1.Health")),
	}
	return nil
}

// tagOf returns a service's OpenAPI tag.
func tagOf(service string) string { return strings.TrimSuffix(service, "Service") }

func finishTags(tags any) {
	list, _ := tags.([]any)
	for _, item := range list {
		if tag, ok := item.(map[string]any); ok {
			name, _ := tag["name"].(string)
			text, _ := tag["description"].(string)
			tag["name"], tag["description"] = tagOf(name), strings.Replace(text, name, tagOf(name), 1)
		}
	}
}

// methodOf returns the method of an operation.
func methodOf(op object) (protoreflect.MethodDescriptor, error) {
	id, _ := op["operationId"].(string)
	service, name, _ := strings.Cut(id, "_")
	for _, file := range berthv1.PublicFiles() {
		if s := file.Services().ByName(protoreflect.Name(service)); s != nil && s.Methods().ByName(protoreflect.Name(name)) != nil {
			return s.Methods().ByName(protoreflect.Name(name)), nil
		}
	}
	return nil, fmt.Errorf("the schema has no method %q", id)
}

func finishOperation(op object, method protoreflect.MethodDescriptor) {
	op["tags"] = []any{tagOf(string(method.Parent().Name()))}
	responses := op.object("responses")
	responses["default"] = errorResponse()
	ok := responses.object("200")
	if method.IsStreamingServer() {
		ok["content"] = content("application/x-ndjson", ref(string(method.Output().FullName())))
	}
	fields := method.Input().Fields()
	if fields.ByName("index") != nil && fields.ByName("wait") != nil {
		ok["headers"] = readHeaders()
	}
	if body := op.object("requestBody"); len(body) == 0 {
		delete(op, "requestBody")
	} else {
		body["required"] = false // an empty body is an empty message
	}
}

func readHeaders() object {
	header := func(description string, schema object) object {
		return object{"description": description, "schema": schema}
	}
	return object{
		"Berth-Index": header("Revision of the result. Pass it as index to wait for the next change.",
			object{"type": "string", "format": "uint64"}),
		"Berth-Known-Leader":    header("Whether the responding server knows a leader.", object{"type": "boolean"}),
		"Berth-Last-Contact-Ms": header("Milliseconds since that server's last contact with the leader.", object{"type": "integer"}),
	}
}

func finishSchemas(components object) {
	schemas := components.object("schemas")
	delete(schemas, "google.rpc.Status")
	schemas["Error"] = object{
		"type": "object", "description": "Error is the body of every response with a status of 400 or above.",
		"properties": object{"error": ref("berth.v1.Problem")}, "required": []any{"error"},
	}
}

func ref(schema string) object { return object{"$ref": "#/components/schemas/" + schema} }

func content(mediaType string, schema object) object {
	return object{mediaType: object{"schema": schema}}
}

func errorResponse() object {
	return object{"description": "The location, cause and remedy of the error.", "content": content("application/json", ref("Error"))}
}

// snakeNames maps the lower camel case names that the plugin writes to the field names in the
// schema.
func snakeNames() map[string]string {
	names := map[string]string{}
	var add func(protoreflect.MessageDescriptors)
	add = func(messages protoreflect.MessageDescriptors) {
		for i := range messages.Len() {
			fields := messages.Get(i).Fields()
			for j := range fields.Len() {
				if f := fields.Get(j); f.JSONName() != string(f.Name()) {
					names[f.JSONName()] = string(f.Name())
				}
			}
			add(messages.Get(i).Messages())
		}
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("berth.v1", func(file protoreflect.FileDescriptor) bool {
		add(file.Messages())
		return true
	})
	return names
}

// rename applies the schema's names to properties, required fields and parameters.
func rename(v any, names map[string]string) {
	switch v := v.(type) {
	case object:
		renameObject(v, names)
	case map[string]any:
		renameObject(v, names)
	case []any:
		for _, item := range v {
			rename(item, names)
		}
	}
}

func renameObject(o map[string]any, names map[string]string) {
	if _, isParameter := o["in"].(string); isParameter {
		if name, ok := o["name"].(string); ok && names[name] != "" {
			o["name"] = names[name]
		}
	}
	if required, ok := o["required"].([]any); ok {
		for i, name := range required {
			if s, ok := name.(string); ok && names[s] != "" {
				required[i] = names[s]
			}
		}
	}
	if properties, ok := o["properties"].(map[string]any); ok {
		for name, schema := range properties {
			if to := names[name]; to != "" {
				delete(properties, name)
				properties[to] = schema
			}
		}
	}
	for _, member := range o {
		rename(member, names)
	}
}
