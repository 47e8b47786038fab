package berthv1

import (
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/structpb"
)

// BaseFeatureLevel is the feature level of servers and agents that advertise none.
const BaseFeatureLevel = 1

// FeatureLevel returns the highest feature level that this build supports. A release raises it
// when it adds a log entry, FSM behaviour or job field that older builds would mishandle.
func FeatureLevel() uint32 { return 5 }

// Requirement is the feature level that a message needs. The zero value is met by every level.
type Requirement struct {
	Level uint32
	// Feature names the feature that needs the level, such as the field path "job.groups.volumes".
	Feature string
}

// RequirementOf returns the highest "since" option among the fields set in m, at any depth and
// including the config of built-in drivers.
func RequirementOf(m proto.Message) (r Requirement) {
	msg := m.ProtoReflect()
	for _, f := range gatedFields(msg.Descriptor()) {
		if !msg.Has(f.desc) || len(f.older) > 0 && slices.Contains(f.older, msg.Get(f.desc).String()) {
			continue
		}
		r.include(f.desc, Requirement{Level: f.since})
		switch value := msg.Get(f.desc); {
		case f.desc.FullName() == taskConfigField:
			if task, ok := m.(*Task); ok {
				r.include(f.desc, task.configRequirement())
			}
		case !f.nested:
		case f.desc.IsList():
			for i := range value.List().Len() {
				r.include(f.desc, RequirementOf(value.List().Get(i).Message().Interface()))
			}
		case f.desc.IsMap():
			for _, v := range value.Map().Range {
				r.include(f.desc, RequirementOf(v.Message().Interface()))
			}
		default:
			r.include(f.desc, RequirementOf(value.Message().Interface()))
		}
	}
	return r
}

// include raises r to the requirement of one of its message's fields.
func (r *Requirement) include(field protoreflect.FieldDescriptor, inner Requirement) {
	if inner.Level <= r.Level {
		return
	}
	r.Level, r.Feature = inner.Level, string(field.Name())
	if inner.Feature != "" {
		r.Feature += "." + inner.Feature
	}
}

// taskConfigField is a Struct whose schema depends on the task's driver.
const taskConfigField = "berth.v1.Task.config"

func (x *Task) configRequirement() Requirement {
	config := NewDriverConfig(x.GetDriver())
	if config == nil {
		return Requirement{}
	}
	return structRequirement(config.ProtoReflect().Descriptor(), x.GetConfig())
}

func structRequirement(schema protoreflect.MessageDescriptor, s *structpb.Struct) (r Requirement) {
	for _, f := range gatedFields(schema) {
		for _, key := range f.keys {
			value := s.GetFields()[key]
			if value == nil || slices.Contains(f.older, value.GetStringValue()) {
				continue
			}
			r.include(f.desc, Requirement{Level: f.since})
			if !f.nested {
				continue
			}
			r.include(f.desc, structRequirement(f.desc.Message(), value.GetStructValue()))
			for _, item := range value.GetListValue().GetValues() {
				r.include(f.desc, structRequirement(f.desc.Message(), item.GetStructValue()))
			}
		}
	}
	return r
}

// gatedField is a field that has the "since" option or contains a field that does.
type gatedField struct {
	desc   protoreflect.FieldDescriptor
	keys   []string // spellings in a driver config
	since  uint32
	older  []string // values that do not need the level
	nested bool
}

// gatedFieldCache maps a message descriptor to its []gatedField.
var gatedFieldCache sync.Map

func gatedFields(m protoreflect.MessageDescriptor) []gatedField {
	if cached, ok := gatedFieldCache.Load(m); ok {
		return cached.([]gatedField)
	}
	var gated []gatedField
	for i := range m.Fields().Len() {
		desc := m.Fields().Get(i)
		f := gatedField{desc: desc, since: since(desc), nested: containsGated(desc, map[protoreflect.FullName]bool{})}
		if f.since > 0 || f.nested {
			spec := proto.GetExtension(desc.Options(), E_Spec).(*SpecOptions)
			f.keys = slices.Compact([]string{string(desc.Name()), desc.JSONName(), spec.GetName()})
			f.older = proto.GetExtension(desc.Options(), E_OlderValues).([]string)
			gated = append(gated, f)
		}
	}
	gatedFieldCache.Store(m, gated)
	return gated
}

func containsGated(field protoreflect.FieldDescriptor, visited map[protoreflect.FullName]bool) bool {
	if field.FullName() == taskConfigField {
		return true
	}
	m := field.Message()
	if m == nil || visited[m.FullName()] {
		return false
	}
	visited[m.FullName()] = true
	for i := range m.Fields().Len() {
		if f := m.Fields().Get(i); since(f) > 0 || containsGated(f, visited) {
			return true
		}
	}
	return false
}

func since(field protoreflect.FieldDescriptor) uint32 {
	return proto.GetExtension(field.Options(), E_Since).(uint32)
}

// AgentFeatureLevel returns the feature level of the node's agent. A node that reports neither a
// level nor an agent version is simulated and supports everything.
func (x *Node) AgentFeatureLevel() uint32 {
	switch {
	case x.GetFeatureLevel() > 0:
		return x.GetFeatureLevel()
	case x.GetVersion() != "":
		return BaseFeatureLevel
	}
	return FeatureLevel()
}

// TaintDiskPressure is the key of the taint that an agent sets while its data disk is nearly
// full. The taint blocks new placements and never displaces running allocations.
const TaintDiskPressure = "berth.disk-pressure"
