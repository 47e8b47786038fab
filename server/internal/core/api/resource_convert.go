package api

import (
	"context"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/workload/specparse"
)

// ConvertResource parses text without access to files or the environment.
func (resourceService) ConvertResource(ctx context.Context, q *berthv1.ConvertResourceRequest) (*berthv1.ConvertResourceResponse, error) {
	kind, err := resource.Find(q.GetKind())
	if err != nil {
		return nil, err
	}
	if q.GetText() != "" {
		return specparse.ParseResource(ctx, q)
	}
	spec := kind.New()
	if err := checkSpecSize(q.GetSpec()); err != nil {
		return nil, err
	}
	if err := resource.Decode(q.GetSpec(), spec); err != nil {
		return nil, err
	}
	if err := resource.CheckEmptyLists(spec, resource.EmptyLists(q.GetSpec())); err != nil {
		return nil, err
	}
	doc := &jobspec.Document{Kind: q.GetKind(), Name: q.GetName(), Spec: spec}
	if kind.About().Scope == resource.Namespaced {
		doc.Namespace = q.GetNamespace()
	}
	text, err := jobspec.MarshalDocuments([]*jobspec.Document{doc}, jobspec.HCL)
	if err != nil {
		return nil, problem.New(problem.Invalid, "spec", "cannot format the spec: %w", err)
	}
	return &berthv1.ConvertResourceResponse{Text: string(text), Namespace: doc.Namespace, Name: doc.Name, Spec: resource.Encode(spec)}, nil
}
