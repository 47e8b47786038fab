package owned

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/resourcerules"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// Resource returns the resource of a kind with a name if r owns it, or nil.
func Resource(view *state.View, r *berthv1.Resource, kind resource.Definition, name string) *berthv1.Resource {
	if stored := view.Resource(kind.About().Ref(r.GetNamespace(), name)); stored.GetOwner() == r.AsOwner() {
		return stored
	}
	return nil
}

// SetResource creates or changes a resource that r owns. The spec must have its defaults. The FSM admits it
// like a change by r's writer.
func SetResource(ctx context.Context, l controllers.Leader, r *berthv1.Resource, kind resource.Definition, name string, spec proto.Message) error {
	c, err := changeOf(l.Store.View(), r, kind, name, spec)
	if c == nil {
		return err
	}
	return change(ctx, l, c)
}

// CheckResource returns an error if the FSM would refuse SetResource.
func CheckResource(view *state.View, r *berthv1.Resource, kind resource.Definition, name string, spec proto.Message) error {
	c, err := changeOf(view, r, kind, name, spec)
	if c == nil {
		return err
	}
	return resourcerules.Check(view, c, nil)
}

// changeOf returns the log entry for SetResource, or nil if the resource has the spec.
func changeOf(view *state.View, r *berthv1.Resource, kind resource.Definition, name string, spec proto.Message) (*berthv1.ResourceChanged, error) {
	info := kind.About()
	set := &berthv1.ResourceSpecSet{
		Spec: resource.Encode(spec), Finalizers: info.Controllers, ByTenant: r.GetByTenant(), Author: r.GetModifiedBy(),
		MaxCount: securitykind.MaxCount(projectpolicy.Of(view, r.GetNamespace()).Limits(r.GetByTenant()), info.Name),
	}
	if stored := Resource(view, r, kind, name); stored != nil && proto.Equal(stored.GetSpec(), set.GetSpec()) {
		return nil, nil
	}
	refs, err := kind.Check(spec)
	if err != nil {
		return nil, err
	}
	for _, ref := range refs {
		set.References = append(set.References, resource.Lookup(ref.Kind).About().Ref(r.GetNamespace(), ref.Name))
	}
	return &berthv1.ResourceChanged{Ref: info.Ref(r.GetNamespace(), name), Owner: r.AsOwner(), Change: &berthv1.ResourceChanged_Set{Set: set}}, nil
}

// DeleteResource deletes a resource that r owns. It returns controllers.Waiting until that is gone.
func DeleteResource(ctx context.Context, l controllers.Leader, r *berthv1.Resource, kind resource.Definition, name string) (err error) {
	stored := Resource(l.Store.View(), r, kind, name)
	if stored == nil {
		return nil
	}
	if stored.GetDeleteTime() == nil {
		err = change(ctx, l, &berthv1.ResourceChanged{Ref: stored.Ref(), Owner: r.AsOwner(), Change: &berthv1.ResourceChanged_Delete{Delete: true}})
	}
	return cmp.Or(err, error(controllers.Waiting("waiting for the deletion of "+stored.GetKind()+" "+name)))
}

func change(ctx context.Context, l controllers.Leader, c *berthv1.ResourceChanged) error {
	return controllers.Commit(ctx, l.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_ResourceChanged{ResourceChanged: c} })
}
