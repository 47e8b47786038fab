package bundle

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const redacted = "(redacted)"

func set(words string) map[string]bool {
	m := map[string]bool{}
	for word := range strings.FieldsSeq(words) {
		m[word] = true
	}
	return m
}

var (
	// specNames lists the string fields that stay in what users write: jobs, machines and resources'
	// specs. They name objects or select behaviour. A new field is redacted until it is listed.
	specNames = set(`id name namespace namespaces owner parent job verify_job group result_group task service volume volumes pool node_pool
		nodes skip node_id node_name alloc_id host_node rack zone class reservation scheduler arch driver user attribute among key port
		network networks external_network address_pool gateway subnets address addresses ranges security_groups host hosts mode type access
		destination kill_signal signal crons time_zone max_parallel canary max_unavailable conditions component credentials secrets issuer
		step stage subnet via`)
	// outputs lists the fields that hold the output of programs, or values that users and plugins choose freely.
	outputs = set(`output evidence summary console nonce description options parameters handle meta headers env columns`)
	// ownEvents lists the task events whose messages cannot quote a task's data.
	ownEvents = set(`received started recovered draining drained`)
)

// redactor removes values from messages, and remembers them for the scrubber.
type redactor struct {
	// removed holds the values that were removed from specs, and names the names that were kept.
	removed, names map[string]bool
}

func newRedactor() *redactor { return &redactor{removed: map[string]bool{}, names: map[string]bool{}} }

func (r *redactor) redact(m proto.Message) { r.message(m.ProtoReflect(), false) }

// message redacts m. In a spec, strings are removed unless they are known to be harmless. Elsewhere,
// Berth has written them, and they stay unless they are known to hold foreign text.
func (r *redactor) message(m protoreflect.Message, spec bool) {
	m.SetUnknown(nil)
	switch x := m.Interface().(type) {
	case *berthv1.Job, *berthv1.Machine, *berthv1.Group:
		spec = true
	case *berthv1.Constraint, *berthv1.Toleration: // they select nodes by public attributes
		return
	case *structpb.Struct:
		r.details(x, spec)
		return
	case *berthv1.Task:
		if image := x.GetConfig().GetFields()["image"].GetStringValue(); image != "" {
			delete(x.Config.Fields, "image")
			defer func() { x.Config.Fields["image"] = structpb.NewStringValue(image) }()
		}
	case *berthv1.Resource:
		clean := r.resourceSpec(x)
		if kind := resource.Lookup(x.GetKind()); kind != nil { // it may quote the output of tasks
			delete(x.GetStatus().GetDetails().GetFields(), kind.About().PrivateDetail)
		}
		x.Spec, x.Resolved = nil, nil // the resolved values repeat parts of the spec
		defer func() { x.Spec = clean }()
	default:
		redactForeignText(x)
	}
	for field, value := range m.Range {
		r.field(m, field, value, spec)
	}
}

// redactForeignText removes the messages that may quote the output of a task, a check or a template.
func redactForeignText(m proto.Message) {
	blank := func(text *string) {
		if *text != "" {
			*text = redacted
		}
	}
	switch x := m.(type) {
	case *berthv1.TaskEvent:
		if !ownEvents[x.GetType()] {
			blank(&x.Message)
		}
	case *berthv1.Alloc:
		blank(&x.StatusReason)
	case *berthv1.JobHealth:
		if x.GetAllocId() != "" {
			blank(&x.Reason)
		}
	case *berthv1.NodeCondition:
		// An operator's own check may have the name of a condition that became built in later.
		if t := x.GetType(); !slices.Contains(berthv1.BuiltinConditions(), t) || t == berthv1.ConditionBondDegraded || t == berthv1.ConditionOVNUplinkDown {
			blank(&x.Message)
		}
	}
}

func (r *redactor) field(m protoreflect.Message, field protoreflect.FieldDescriptor, value protoreflect.Value, spec bool) {
	name, element := string(field.Name()), field
	if field.IsMap() {
		element = field.MapValue()
	}
	options, _ := proto.GetExtension(field.Options(), berthv1.E_Spec).(*berthv1.SpecOptions)
	keep := !outputs[name] && (!spec || !field.IsMap() && (specNames[name] || len(options.GetValues()) > 0))
	switch element.Kind() {
	case protoreflect.BytesKind:
		if !field.IsList() && !field.IsMap() {
			r.remember(string(value.Bytes()), spec)
		}
		m.Clear(field)
	case protoreflect.MessageKind:
		each(m, field, value, func(v protoreflect.Value) protoreflect.Value {
			r.message(v.Message(), spec || outputs[name])
			return v
		})
	case protoreflect.StringKind:
		each(m, field, value, func(v protoreflect.Value) protoreflect.Value {
			if !keep {
				r.remember(v.String(), spec || field.IsMap())
				return protoreflect.ValueOfString(redacted)
			}
			if name == "name" || name == "id" {
				r.names[v.String()] = true
			}
			return v
		})
	}
}

func (r *redactor) remember(value string, secret bool) {
	if secret {
		r.removed[value] = true
	}
}

// each replaces the value of a field, or each of its elements.
func each(m protoreflect.Message, field protoreflect.FieldDescriptor, value protoreflect.Value, replace func(protoreflect.Value) protoreflect.Value) {
	switch {
	case field.IsMap():
		for key, v := range value.Map().Range {
			value.Map().Set(key, replace(v))
		}
	case field.IsList():
		for i := range value.List().Len() {
			value.List().Set(i, replace(value.List().Get(i)))
		}
	default:
		m.Set(field, replace(value))
	}
}

// details redacts a driver's configuration, which is a spec, or a resource's status.
func (r *redactor) details(s *structpb.Struct, all bool) {
	var walk func(v *structpb.Value, all bool)
	walk = func(v *structpb.Value, all bool) {
		switch kind := v.GetKind().(type) {
		case *structpb.Value_StringValue:
			if all {
				r.remember(kind.StringValue, true)
				kind.StringValue = redacted
			}
		case *structpb.Value_StructValue:
			r.details(kind.StructValue, all)
		case *structpb.Value_ListValue:
			for _, item := range kind.ListValue.GetValues() {
				walk(item, all)
			}
		}
	}
	for key, v := range s.GetFields() {
		walk(v, all || outputs[key] || secretName.MatchString(key))
	}
}

// resourceSpec returns a resource's redacted spec, or nil if this build cannot interpret it.
func (r *redactor) resourceSpec(x *berthv1.Resource) *structpb.Struct {
	kind := resource.Lookup(x.GetKind())
	if kind == nil {
		return nil
	}
	spec := kind.New()
	if resource.Decode(x.GetSpec(), spec) != nil {
		return nil
	}
	r.message(spec.ProtoReflect(), true)
	return resource.Encode(spec)
}
