package resource

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Detail is a table column that shows a field of the status details.
type Detail struct{ Title, Field string }

// DetailValues returns a string or a list of strings from a resource's status details.
func DetailValues(r *berthv1.Resource, field string) []string {
	return StringsOf(r.GetStatus().GetDetails().GetFields()[field])
}

// StringsOf returns a string or a list of strings, without the empty ones.
func StringsOf(v *structpb.Value) (values []string) {
	for _, item := range append([]*structpb.Value{v}, v.GetListValue().GetValues()...) {
		if text := item.GetStringValue(); text != "" {
			values = append(values, text)
		}
	}
	return values
}

// Details decodes the details of a resource's status into m, and returns m. r may be nil.
func Details[T proto.Message](r *berthv1.Resource, m T) T {
	if details := r.GetStatus().GetDetails(); details != nil {
		DecodeStored(details, m)
	}
	return m
}
