package berthv1

import (
	"regexp"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// TestNames checks the schema's names against the protobuf style guide. Values of nested enums are
// lower case, because users read and write them in JSON ("running").
func TestNames(t *testing.T) {
	upper, lower := regexp.MustCompile(`^([A-Z][a-z0-9]*)+$`), regexp.MustCompile(`^[a-z][a-z0-9]*(_[a-z0-9]+)*$`)
	check := func(like *regexp.Regexp, d protoreflect.Descriptor) {
		if !like.MatchString(string(d.Name())) {
			t.Errorf("%s: %s is not like %v", d.ParentFile().Path(), d.FullName(), like)
		}
	}
	enums := func(list protoreflect.EnumDescriptors, value *regexp.Regexp) {
		for i := range list.Len() {
			check(upper, list.Get(i))
			values := list.Get(i).Values()
			for j := range values.Len() {
				check(value, values.Get(j))
			}
		}
	}
	var messages func(protoreflect.MessageDescriptors)
	messages = func(list protoreflect.MessageDescriptors) {
		for i := range list.Len() {
			m := list.Get(i)
			check(upper, m)
			for j := range m.Fields().Len() {
				check(lower, m.Fields().Get(j))
			}
			enums(m.Enums(), lower)
			messages(m.Messages())
		}
	}
	files := 0
	protoregistry.GlobalFiles.RangeFilesByPackage("berth.v1", func(f protoreflect.FileDescriptor) bool {
		files++
		messages(f.Messages())
		enums(f.Enums(), regexp.MustCompile(`^[A-Z][A-Z0-9_]*$`))
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			check(regexp.MustCompile(`^([A-Z][a-z0-9]*)+Service$`), s)
			for j := range s.Methods().Len() {
				check(upper, s.Methods().Get(j))
			}
		}
		return true
	})
	if files == 0 {
		t.Error("there is no schema")
	}
}
