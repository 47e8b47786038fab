package main

import (
	"cmp"
	"encoding/json"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec/internal/schema"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// formsFile is the path of the console's description of the kinds' specs in the repository.
const formsFile = "ui/src/forms/messages.json"

// formField is the type Field of ui/src/forms/fields.ts.
type formField struct {
	Name string `json:"name"`
	// Spelling is the name in HCL, if that differs.
	Spelling string `json:"spelling,omitempty"`
	Type     string `json:"type"`
	Message  string `json:"message,omitempty"`
	List     bool   `json:"list,omitempty"`
	Label    bool   `json:"label,omitempty"`
	Required bool   `json:"required,omitempty"`
	// Optional is set if an unset value differs from the zero value.
	Optional  bool     `json:"optional,omitempty"`
	Values    []string `json:"values,omitempty"`
	Default   string   `json:"default,omitempty"`
	Ref       string   `json:"ref,omitempty"`
	Multiline bool     `json:"multiline,omitempty"`
	Help      string   `json:"help,omitempty"`
}

// generateForms returns the content of formsFile: the fields of each message that a kind's spec can contain.
func generateForms(root string) (string, error) {
	comments, err := readComments(root)
	if err != nil {
		return "", err
	}
	w := &writer{comments: comments, parents: map[protoreflect.FullName][]string{}}
	for _, kind := range resource.Kinds() {
		w.collect(kind.About().Name, kind.New().ProtoReflect().Descriptor())
	}
	messages := map[protoreflect.FullName][]formField{}
	for _, s := range w.sections {
		fields := []formField{}
		for _, f := range s.m.Fields {
			if f.Kind != schema.Internal {
				fields = append(fields, w.formField(f))
			}
		}
		messages[s.m.Desc.FullName()] = fields
	}
	data, err := json.MarshalIndent(messages, "", " ")
	return string(data) + "\n", err
}

func (w *writer) formField(f *schema.Field) formField {
	o := f.Options
	field := formField{
		Name: string(f.Desc.Name()), Spelling: o.GetName(), Type: formType(f), List: f.List, Label: o.GetLabel(), Required: o.GetRequired(),
		Optional: f.Desc.HasOptionalKeyword(), Values: f.Values(), Default: strings.ReplaceAll(o.GetDefault(), `"`, ""),
		Ref: o.GetRef(), Multiline: o.GetMultiline(), Help: w.comments[f.Desc.FullName()],
	}
	if f.Kind == schema.Block {
		field.Message, field.Help = string(f.Desc.Message().FullName()), cmp.Or(field.Help, w.summary(f.Desc.Message()))
	}
	field.Help = strings.TrimSpace(field.Help + bounds(f, field.Help))
	return field
}

func formType(f *schema.Field) string {
	switch {
	case f.Kind == schema.Block:
		return "block"
	case f.Kind == schema.Free:
		return "free"
	case f.Kind == schema.Map && f.Desc.MapValue().Kind() == protoreflect.StringKind:
		return "map"
	case f.Kind == schema.Map:
		return "counts"
	case f.Options.GetUnit() != berthv1.Unit_UNIT_NONE:
		return strings.ToLower(strings.TrimPrefix(f.Options.GetUnit().String(), "UNIT_"))
	}
	switch f.Desc.Kind() {
	case protoreflect.BoolKind:
		return "bool"
	case protoreflect.MessageKind:
		return "duration"
	case protoreflect.StringKind, protoreflect.EnumKind:
		return "string"
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return "number"
	}
	return "integer"
}
