package api

import (
	"context"
	"slices"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// ovnOnDemand returns the change that enables tenant networks, if a development server must commit it
// before set. It returns nil otherwise. planned are the resources that a dry run assumes to exist.
func (s resourceService) ovnOnDemand(set *berthv1.ResourceSpecSet, planned []*berthv1.ResourceRef) (*berthv1.ResourceChanged, error) {
	if s.a.onDemandOVN == nil || set.GetByTenant() {
		return nil, nil
	}
	ref := resource.OVN.Ref("", resource.OVN.FixedName)
	isOVN := func(r *berthv1.ResourceRef) bool { return r.Key() == ref.Key() }
	if !slices.ContainsFunc(set.GetReferences(), isOVN) || slices.ContainsFunc(planned, isOVN) || s.a.store.View().Resource(ref) != nil {
		return nil, nil
	}
	if err := s.a.onDemandOVN(); err != nil {
		return nil, err
	}
	defaults, err := s.accept(resource.OVN, ref, &berthv1.SetResourceRequest{Spec: resource.Encode(&berthv1.OVN{})})
	return &berthv1.ResourceChanged{Ref: ref, Check: true, Change: &berthv1.ResourceChanged_Set{Set: defaults}}, err
}

// planOVN adds the result of ovnOnDemand for any of the sets to a draft.
func (s resourceService) planOVN(draft *state.Draft, sets []*berthv1.ResourceChanged, planned []*berthv1.ResourceRef) error {
	for _, c := range sets {
		enable, err := s.ovnOnDemand(c.GetSet(), planned)
		if err != nil {
			return err
		}
		if ref := enable.GetRef(); ref != nil {
			draft.SetResource(ref, &berthv1.Resource{Kind: ref.GetKind(), Name: ref.GetName(), Spec: enable.GetSet().GetSpec()})
			break
		}
	}
	return nil
}

// enableOVN commits the result of ovnOnDemand, which may be nil.
func (s resourceService) enableOVN(ctx context.Context, change *berthv1.ResourceChanged) error {
	if change == nil {
		return nil
	}
	s.a.logger.Info("starting a private OVN for tenant networks")
	if _, err := s.change(ctx, resource.OVN, change); !problem.Is(err, problem.Conflict) { // another request was first
		return err
	}
	return nil
}
