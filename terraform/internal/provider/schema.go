package provider

import (
	"cmp"
	"context"
	"slices"

	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/stringplanmodifier"
	"github.com/hashicorp/terraform-plugin-framework/types"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	kinds "github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// secrets are the fields that plans must not print.
var secrets = []protoreflect.FullName{"berth.v1.VariableManifest.items", "berth.v1.MachineManifest.password"}

// field is an attribute or a block of a spec.
type field struct {
	protoreflect.FieldDescriptor
	name    string
	options *berthv1.SpecOptions
}

// fields returns the fields of a message that files can set.
func fields(md protoreflect.MessageDescriptor) (list []field) {
	for i := range md.Fields().Len() {
		fd := md.Fields().Get(i)
		options, _ := proto.GetExtension(fd.Options(), berthv1.E_Spec).(*berthv1.SpecOptions)
		if !options.GetServerSet() {
			list = append(list, field{fd, cmp.Or(options.GetName(), string(fd.Name())), options})
		}
	}
	return list
}

func (f field) isBlock() bool {
	return f.Message() != nil && !f.IsMap() && f.Message().ParentFile().Package() != "google.protobuf"
}

// isJSON reports whether the field has no fixed schema, and is therefore a string of JSON.
func (f field) isJSON() bool {
	return f.Message() != nil && f.Message().FullName() == "google.protobuf.Struct"
}

func (f field) scalarType() attr.Type {
	switch kind := f.Kind(); {
	case kind == protoreflect.BoolKind:
		return types.BoolType
	case kind == protoreflect.StringKind, kind == protoreflect.EnumKind, f.Message() != nil, f.options.GetUnit() != berthv1.Unit_UNIT_NONE:
		return types.StringType
	}
	return types.NumberType
}

// attribute is always optional, because Terraform would require it even in a block that is absent.
// Validation reports missing fields.
func (f field) attribute() schema.Attribute {
	secret, description := slices.Contains(secrets, f.FullName()), ""
	if value := f.options.GetDefault(); value != "" {
		description = "Default: " + value + "."
	}
	switch t := f.scalarType(); {
	case f.IsMap():
		return schema.MapAttribute{ElementType: types.StringType, Optional: true, Sensitive: secret}
	case f.IsList():
		return schema.ListAttribute{ElementType: t, Optional: true, Description: description}
	case t == types.BoolType:
		return schema.BoolAttribute{Optional: true, Description: description}
	case t == types.NumberType:
		return schema.NumberAttribute{Optional: true, Description: description}
	}
	return schema.StringAttribute{Optional: true, Sensitive: secret, Description: description}
}

func body(md protoreflect.MessageDescriptor) (map[string]schema.Attribute, map[string]schema.Block) {
	attributes, blocks := map[string]schema.Attribute{}, map[string]schema.Block{}
	for _, f := range fields(md) {
		if !f.isBlock() {
			attributes[f.name] = f.attribute()
		} else if a, b := body(f.Message()); f.IsList() {
			blocks[f.name] = schema.ListNestedBlock{NestedObject: schema.NestedBlockObject{Attributes: a, Blocks: b}}
		} else {
			blocks[f.name] = schema.SingleNestedBlock{Attributes: a, Blocks: b}
		}
	}
	return attributes, blocks
}

// common returns the attributes that every resource has.
func common(namespaced bool) map[string]schema.Attribute {
	attributes := map[string]schema.Attribute{
		"name":         schema.StringAttribute{Required: true, PlanModifiers: []planmodifier.String{stringplanmodifier.RequiresReplace()}},
		"wait_timeout": schema.StringAttribute{Optional: true, Description: `How long to wait until the object is ready. "0s" does not wait. Default: "5m".`},
		"details":      schema.StringAttribute{Computed: true, Description: "The status of the object, as JSON."},
	}
	if namespaced {
		attributes["namespace"] = schema.StringAttribute{
			Optional: true, Computed: true, Description: "Default: the provider's namespace.",
			PlanModifiers: []planmodifier.String{stringplanmodifier.UseStateForUnknown(), stringplanmodifier.RequiresReplace()},
		}
	}
	return attributes
}

func (o *object) Schema(_ context.Context, _ resource.SchemaRequest, r *resource.SchemaResponse) {
	if o.isJob() {
		r.Schema.Attributes = map[string]schema.Attribute{
			"spec":          schema.StringAttribute{Required: true, Description: "The job spec, in HCL, JSON or YAML."},
			"variables":     schema.MapAttribute{ElementType: types.StringType, Optional: true, Description: "Values of the spec's variables."},
			"replace_disks": schema.BoolAttribute{Optional: true, Description: "Allow new disks to replace those of the job's VMs, as after a change of image."},
		}
	} else {
		r.Schema.Attributes, r.Schema.Blocks = body(o.kind.Spec.ProtoReflect().Descriptor())
	}
	if def := kinds.Lookup(o.kind.Name); def != nil {
		r.Schema.Description = def.About().Description
	}
	for name, attribute := range common(o.kind.Namespaced) {
		r.Schema.Attributes[name] = attribute
	}
}
