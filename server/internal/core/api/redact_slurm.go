package api

import (
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// withoutSlurmSecrets returns a response without the scripts, environments and keys of its Slurm jobs,
// whoever the caller is. It uses reflection, so new responses are covered by default.
func withoutSlurmSecrets(response any) any {
	m, ok := response.(proto.Message)
	if !ok {
		return response
	}
	found := false
	if eachSlurmJob(m.ProtoReflect(), func(s *berthv1.SlurmJob) { found = found || s.GetSecrets() != nil }); found {
		m = proto.Clone(m)
		eachSlurmJob(m.ProtoReflect(), func(s *berthv1.SlurmJob) { s.Secrets = nil })
	}
	return m
}

func eachSlurmJob(m protoreflect.Message, visit func(*berthv1.SlurmJob)) {
	if s, ok := m.Interface().(*berthv1.SlurmJob); ok {
		visit(s)
		return
	}
	for _, field := range slurmFields(m.Descriptor()) {
		switch value := m.Get(field); {
		case !m.Has(field):
		case field.IsList():
			for i := range value.List().Len() {
				eachSlurmJob(value.List().Get(i).Message(), visit)
			}
		case field.IsMap():
			for _, item := range value.Map().Range {
				eachSlurmJob(item.Message(), visit)
			}
		default:
			eachSlurmJob(value.Message(), visit)
		}
	}
}

// slurmFieldCache maps a message descriptor to the result of slurmFields.
var slurmFieldCache sync.Map

// slurmFields returns the fields of a message that can hold a SlurmJob, at any depth.
func slurmFields(m protoreflect.MessageDescriptor) (fields []protoreflect.FieldDescriptor) {
	if cached, ok := slurmFieldCache.Load(m); ok {
		return cached.([]protoreflect.FieldDescriptor)
	}
	for i := range m.Fields().Len() {
		if field := m.Fields().Get(i); holdsSlurmJob(field.Message(), map[protoreflect.FullName]bool{}) {
			fields = append(fields, field)
		}
	}
	slurmFieldCache.Store(m, fields)
	return fields
}

func holdsSlurmJob(m protoreflect.MessageDescriptor, seen map[protoreflect.FullName]bool) bool {
	if m == nil || seen[m.FullName()] {
		return false
	}
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		if holdsSlurmJob(m.Fields().Get(i).Message(), seen) {
			return true
		}
	}
	return m.FullName() == "berth.v1.SlurmJob"
}
