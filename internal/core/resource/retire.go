package resource

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/security/tenancy"
)

// The values of a field in Trusts: a namespace, or "NAMESPACE/NAME". Both accept retired names.
var (
	TrustedNamespace = Pattern(`^` + tenancy.NamePattern + `$`)
	ObjectRef        = Pattern(`^` + tenancy.NamePattern + `/[A-Za-z0-9][A-Za-z0-9._/-]{0,255}$`)
)

// Retire returns a copy of spec in which the fields of Trusts no longer name a namespace, or nil if
// they do not name it.
func (k *Info) Retire(spec *structpb.Struct, namespace string) *structpb.Struct {
	if len(k.Trusts) == 0 {
		return nil
	}
	next := proto.CloneOf(spec)
	for _, path := range k.Trusts {
		path, qualified := strings.CutSuffix(path, "/")
		rewrite(structpb.NewStructValue(next), strings.Split(path, "."), func(ref string) string {
			if qualified != strings.Contains(ref, "/") {
				return ref
			}
			return tenancy.RetireRef(ref, namespace)
		})
	}
	if proto.Equal(spec, next) {
		return nil
	}
	return next
}

// rewrite replaces the strings at a path below v. It keeps lists of strings free of duplicates,
// which validation would refuse.
func rewrite(v *structpb.Value, path []string, replace func(string) string) {
	switch kind := v.GetKind().(type) {
	case *structpb.Value_StructValue:
		if len(path) > 0 {
			rewrite(kind.StructValue.GetFields()[path[0]], path[1:], replace)
		}
	case *structpb.Value_StringValue:
		kind.StringValue = replace(kind.StringValue)
	case *structpb.Value_ListValue:
		seen := map[string]bool{}
		kind.ListValue.Values = slices.DeleteFunc(kind.ListValue.Values, func(item *structpb.Value) bool {
			rewrite(item, path, replace)
			namespace, _, _ := strings.Cut(item.GetStringValue(), "/")
			duplicate := seen[item.GetStringValue()] && tenancy.IsRetired(namespace)
			seen[item.GetStringValue()] = true
			return duplicate
		})
	}
}
