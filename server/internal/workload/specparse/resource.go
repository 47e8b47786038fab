package specparse

import (
	"context"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/workload/specchild"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

var resourceParser = specchild.Parser[*berthv1.ConvertResourceRequest, *berthv1.ConvertResourceResponse]{
	Name: "berth-resource-parser", Remedy: "simplify the spec, or use berth apply, which parses it locally",
}

// ParseResource is like Parse for the text of one resource. Errors in the text are part of the response.
func ParseResource(ctx context.Context, q *berthv1.ConvertResourceRequest) (*berthv1.ConvertResourceResponse, error) {
	return resourceParser.Call(ctx, q)
}

// convertResource runs in the child.
func convertResource(q *berthv1.ConvertResourceRequest) (*berthv1.ConvertResourceResponse, error) {
	doc, err := parseResource(q.GetKind(), q.GetText())
	if err == nil {
		return &berthv1.ConvertResourceResponse{Text: q.GetText(), Namespace: doc.Namespace, Name: doc.Name, Spec: resource.Encode(doc.Spec)}, nil
	}
	p := problem.From(err).Proto()
	if len(p.GetCauses()) > 0 {
		return &berthv1.ConvertResourceResponse{Problems: p.GetCauses()}, nil
	}
	return &berthv1.ConvertResourceResponse{Problems: []*berthv1.Problem{p}}, nil
}

func parseResource(name, text string) (*jobspec.Document, error) {
	kind, err := resource.Find(name)
	if err != nil {
		return nil, err
	}
	docs, err := jobspec.ParseDocuments([]jobspec.File{{Name: name + ".hcl", Data: []byte(text)}}, jobspec.Options{Format: jobspec.HCL},
		[]jobspec.DocumentKind{{Name: name, Spec: kind.New(), Namespaced: kind.About().Scope == resource.Namespaced}})
	if err != nil {
		return nil, err
	}
	if len(docs) != 1 || docs[0].Kind != name {
		return nil, problem.New(problem.Invalid, "text", "the text must have exactly one block, of the kind %s", name).WithRemedy("use berth apply for other files")
	}
	return docs[0], resource.CheckEmptyLists(docs[0].Spec, docs[0].EmptyLists())
}
