package api

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/security/acl"
)

// deleteNeeds has the capability that deletes each kind with its own service. Others need admin.
var deleteNeeds = map[string]acl.Capability{
	"job": acl.Submit, "installation": acl.Submit, "var": acl.SecretWrite, "volume": acl.Storage,
	"namespace": acl.ClusterWrite, "reservation": acl.ClusterWrite, "scheduler": acl.ClusterWrite,
}

// deletableMembers returns the spec of an apply_set without the new members that the caller may not
// delete. Otherwise a tenant could list any object, and an operator's next prune would delete it.
func deletableMembers(p acl.Permissions, spec *structpb.Struct, stored *berthv1.Resource) *structpb.Struct {
	known := map[string]bool{}
	for _, member := range resource.ApplySet.Spec(stored).GetMembers() {
		known[member] = true
	}
	set := resource.ApplySet.Spec(&berthv1.Resource{Spec: spec})
	set.Members = slices.DeleteFunc(set.Members, func(member string) bool {
		parts := strings.SplitN(member, "/", 3) // validated by the kind
		needs, namespace := cmp.Or(deleteNeeds[parts[0]], acl.Admin), parts[1]
		if kind := resource.Lookup(parts[0]); kind != nil {
			needs, namespace = acl.Named(kind.About().Write), kind.About().Ref(namespace, parts[2]).GetNamespace()
		}
		return !known[member] && !p.Holds(needs, namespace)
	})
	return resource.Encode(set)
}
