package ui

import (
	"bytes"
	"encoding/json"
	"io"
	"text/template"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
)

// JSON returns m as compact JSON, with proto field names and default values.
func JSON(m proto.Message) (json.RawMessage, error) {
	loose, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	// protojson randomizes its whitespace, but this output must be stable.
	var b bytes.Buffer
	err = json.Compact(&b, loose)
	return b.Bytes(), err
}

// JSONList returns items as a compact JSON array. It encodes messages as JSON does.
func JSONList[T any](items []T) (json.RawMessage, error) {
	list := make([]json.RawMessage, 0, len(items))
	for _, item := range items {
		raw, err := encode(item)
		if err != nil {
			return nil, err
		}
		list = append(list, raw)
	}
	return json.Marshal(list)
}

func encode(v any) (json.RawMessage, error) {
	if m, ok := v.(proto.Message); ok {
		return JSON(m)
	}
	return json.Marshal(v)
}

// PrintJSON writes raw as indented JSON or, if tmpl is not empty, executes that template on it.
func PrintJSON(w io.Writer, raw json.RawMessage, tmpl string) error {
	if tmpl == "" {
		var b bytes.Buffer
		if err := json.Indent(&b, raw, "", "  "); err != nil {
			return err
		}
		b.WriteByte('\n')
		_, err := w.Write(b.Bytes())
		return err
	}
	t, err := template.New("-t").Option("missingkey=error").Parse(tmpl)
	if err != nil {
		return problem.New(problem.Invalid, "-t", "invalid template: %w", err).
			WithRemedy("use -json to see the available fields")
	}
	var value any
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		return err
	}
	var b bytes.Buffer
	if err := t.Execute(&b, value); err != nil {
		return problem.New(problem.Invalid, "-t", "cannot execute the template: %w", err).
			WithRemedy("use -json to see the available fields")
	}
	if b.Len() > 0 && b.Bytes()[b.Len()-1] != '\n' {
		b.WriteByte('\n')
	}
	_, err = w.Write(b.Bytes())
	return err
}
