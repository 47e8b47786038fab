package tenancy

import (
	"slices"

	"google.golang.org/protobuf/types/known/structpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// NestedContainers is the entry of cap_add with which an exec task asks to create user and mount namespaces. It is not
// a capability of Linux, so "all" does not include it. The project's limit of the same name must grant it.
const NestedContainers = "nested_containers"

// nestedLevel is the feature level of the agents that know NestedContainers.
const nestedLevel = 5

// NestsContainers reports whether a canonical task asks for NestedContainers. A reference to a variable could expand
// to it too, but needs the capability privileged.
func NestsContainers(t *berthv1.Task) bool {
	added := t.GetConfig().GetFields()["cap_add"].GetListValue().GetValues()
	return t.GetDriver() == "exec" && slices.ContainsFunc(added, func(v *structpb.Value) bool { return v.GetStringValue() == NestedContainers })
}
