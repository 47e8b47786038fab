package network

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// OnDemand enables tenant networks on a development server when a resource first needs them.
type OnDemand struct {
	Host *feature.Host
	// Check returns an error if OVN cannot run on this host. It is nil on other servers.
	Check func() error
}

// Missing returns the ovn resource if Enable must create it before set is committed, and otherwise nil.
// planned are the resources that a dry run assumes to exist.
func (o OnDemand) Missing(set *berthv1.ResourceSpecSet, planned []*berthv1.ResourceRef) (*berthv1.ResourceRef, error) {
	ref := networkkind.OVN.Ref("", networkkind.OVN.FixedName)
	isOVN := func(r *berthv1.ResourceRef) bool { return r.Key() == ref.Key() }
	if o.Check == nil || set.GetByTenant() || !slices.ContainsFunc(set.GetReferences(), isOVN) ||
		slices.ContainsFunc(planned, isOVN) || o.Host.Store.View().Resource(ref) != nil {
		return nil, nil
	}
	return ref, o.Check()
}

// Plan adds the ovn resource to a draft if any of the sets needs it.
func (o OnDemand) Plan(draft *state.Draft, sets []*berthv1.ResourceChanged, planned []*berthv1.ResourceRef) error {
	for _, c := range sets {
		if ref, err := o.Missing(c.GetSet(), planned); ref != nil {
			spec := &berthv1.OVN{}
			jobspec.ApplyDefaults(spec)
			draft.SetResource(ref, &berthv1.Resource{Kind: ref.GetKind(), Name: ref.GetName(), Spec: resource.Encode(spec)})
			return err
		}
	}
	return nil
}

// Enable creates the resource that Missing returned, which may be nil.
func (o OnDemand) Enable(ctx context.Context, ref *berthv1.ResourceRef) error {
	if ref == nil {
		return nil
	}
	o.Host.Log.Info("starting a private OVN for tenant networks")
	if _, err := o.Host.Core.WriteResource(ctx, ref, &berthv1.OVN{}, new(uint64), nil); !problem.Is(err, problem.Conflict) { // another request was first
		return err
	}
	return nil
}
