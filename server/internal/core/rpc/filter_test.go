package rpc

import (
	"testing"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestEveryFilterField filters on every field of every list item type. Each item's filter form
// must be finite, and every field must be addressable.
func TestEveryFilterField(t *testing.T) {
	for _, item := range []proto.Message{&berthv1.JobSummary{}, &berthv1.Alloc{}, &berthv1.Node{}, &berthv1.Evaluation{}, &berthv1.Namespace{}} {
		fields := item.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			f := &Filter{}
			f.fields = append(f.fields, fields.Get(i))
			if form := f.fieldValues(item.ProtoReflect()); len(form) != 1 {
				t.Errorf("%s: %v", fields.Get(i).FullName(), form)
			}
		}
	}
}
