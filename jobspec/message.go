package jobspec

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/jobspec/internal/schema"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// ValidateMessage checks any message of the schema, such as a resource's spec, against its (spec)
// options. name identifies the message in errors.
func ValidateMessage(m proto.Message, name string) []*problem.Error {
	c := &checker{}
	c.message(schema.Of(m.ProtoReflect().Descriptor()), m.ProtoReflect(), "", name)
	if s, ok := m.(*berthv1.Sidecar); ok {
		c.injectedTasks(s)
	}
	return c.problems
}

// ApplyDefaults sets the unset fields of a valid message to the defaults in their (spec) options.
// The tasks of a sidecar get their defaults when they are injected.
func ApplyDefaults(m proto.Message) {
	if s, ok := m.(*berthv1.Sidecar); ok {
		tasks := s.Tasks
		s.Tasks = nil
		defer func() { s.Tasks = tasks }()
	}
	fill(schema.Of(m.ProtoReflect().Descriptor()), m.ProtoReflect())
}

// DiffMessages is like Diff for two messages of the same type. before may be nil.
func DiffMessages(before, after proto.Message) []*berthv1.FieldDiff {
	d := &differ{omitDefaults: before == nil}
	if before == nil {
		before = after.ProtoReflect().New().Interface()
	}
	d.message(before.ProtoReflect(), after.ProtoReflect(), "")
	return d.diffs
}
