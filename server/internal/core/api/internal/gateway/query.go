package gateway

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"github.com/grpc-ecosystem/grpc-gateway/v2/utilities"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/rpc"
)

// checkParameters validates a request's path and query parameters. It returns the query with
// "?follow" expanded to "?follow=true".
func checkParameters(m Route, r *http.Request, params map[string]string) (url.Values, error) {
	for name, value := range params {
		if !utf8.ValidString(value) {
			return nil, problem.New(problem.Invalid, name, "the path is not valid UTF-8")
		}
	}
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, problem.New(problem.Invalid, "query", "%w", err)
	}
	input, err := protoregistry.GlobalTypes.FindMessageByName(m.input)
	if err != nil {
		return nil, err
	}
	return query, parseQuery(input.New().Interface(), query, m, params)
}

// parseQuery decodes a query one parameter at a time, so that errors name the parameter.
func parseQuery(into proto.Message, query url.Values, m Route, params map[string]string) error {
	fields := into.ProtoReflect().Descriptor().Fields()
	for _, key := range slices.Sorted(maps.Keys(query)) {
		if m.Body == "*" {
			return problem.New(problem.Invalid, key, "this route takes its parameters in the body, not in the query")
		}
		field := fields.ByName(protoreflect.Name(key))
		_, inPath := params[key]
		if field == nil || inPath || key == m.Body || strings.Contains(key, ".") {
			return problem.New(problem.Invalid, key, "unknown parameter").WithRemedy("%s", parameterHint(fields, m, params))
		}
		values := query[key]
		for i, v := range values {
			if !utf8.ValidString(v) {
				return problem.New(problem.Invalid, key, "not valid UTF-8")
			}
			if v == "" && field.Kind() == protoreflect.BoolKind {
				values[i] = "true"
			}
		}
		one := url.Values{key: values}
		if err := new(runtime.DefaultQueryParser).Parse(into, one, utilities.NewDoubleArray(nil)); err != nil {
			return problem.New(problem.Invalid, key, "%s", strings.TrimPrefix(err.Error(), `parsing field "`+key+`": `)).
				WithRemedy("%s", valueHint(field))
		}
	}
	return nil
}

// parameters returns a method's query parameters.
func parameters(fields protoreflect.FieldDescriptors, m Route, params map[string]string) []string {
	var names []string
	for i := range fields.Len() {
		name := string(fields.Get(i).Name())
		if _, inPath := params[name]; !inPath && m.Body != "*" && m.Body != name {
			names = append(names, name)
		}
	}
	return names
}

func parameterHint(fields protoreflect.FieldDescriptors, m Route, params map[string]string) string {
	if names := parameters(fields, m, params); len(names) > 0 {
		return "use " + rpc.OrList(names)
	}
	return "this route has no parameters"
}

func valueHint(field protoreflect.FieldDescriptor) string {
	switch {
	case field.Kind() == protoreflect.BoolKind:
		return "use true or false"
	case field.Kind() == protoreflect.EnumKind:
		return "use " + EnumNames(field.Enum())
	case field.Kind() == protoreflect.MessageKind && field.Message().FullName() == "google.protobuf.Duration":
		return `use a duration such as "30s" or "5m"`
	case field.Kind() == protoreflect.StringKind:
		return "specify it once"
	}
	return "specify one number within range"
}

// EnumNames lists the values of an enum for an error message.
func EnumNames(enum protoreflect.EnumDescriptor) string {
	names := make([]string, 0, enum.Values().Len())
	for i := range enum.Values().Len() {
		names = append(names, string(enum.Values().Get(i).Name()))
	}
	return rpc.OrList(names)
}
