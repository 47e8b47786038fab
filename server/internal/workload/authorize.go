package workload

import (
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/workloadkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/security/acl"
	"github.com/berthd/berth/server/internal/workload/sidecar"
)

// authorizeSidecar requires the capabilities that submitting a sidecar's tasks would need in each of
// its namespaces. The submitters of jobs need none of them.
func (a *Service) authorizeSidecar(ctx context.Context, _ *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
	spec := workloadkind.Sidecar.Spec(&berthv1.Resource{Spec: set.GetSpec()})
	return a.Core.AuthorizeTasks(ctx, spec.GetNamespaces(), &berthv1.Group{Name: "*", Tasks: sidecar.NewSet(workloadkind.Sidecar.Name, spec.GetTasks(), nil)})
}

// authorizeSet removes the new members of an apply_set that the caller may not delete. Otherwise a
// tenant could list any object, and an operator's next prune would delete it.
func (a *Service) authorizeSet(ctx context.Context, ref *berthv1.ResourceRef, set *berthv1.ResourceSpecSet) error {
	known := map[string]bool{}
	for _, member := range resource.ApplySet.Spec(a.Store.View().Resource(ref)).GetMembers() {
		known[member] = true
	}
	spec := resource.ApplySet.Spec(&berthv1.Resource{Spec: set.GetSpec()})
	spec.Members = slices.DeleteFunc(spec.Members, func(member string) bool {
		parts := strings.SplitN(member, "/", 3) // validated by the kind
		namespace, needs := parts[1], resource.WriteCapability(parts[0])
		if kind := resource.Lookup(parts[0]); kind != nil {
			ref := kind.About().Ref(namespace, parts[2])
			namespace, needs = ref.GetNamespace(), kind.About().WriteFor(a.Store.View().Resource(ref).GetSpec())
		}
		return !known[member] && !rpc.PermissionsOf(ctx).Holds(acl.Named(needs), namespace)
	})
	set.Spec = resource.Encode(spec)
	return nil
}
