package api

import (
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestConvertResource(t *testing.T) {
	c := newSecuredCluster(t)
	viewer := c.token("viewer")
	post := func(q *berthv1.ConvertResourceRequest) response {
		return c.rest(viewer, "POST", "/v1/resource-conversions", protojson.Format(q))
	}
	convert := func(q *berthv1.ConvertResourceRequest) *berthv1.ConvertResourceResponse {
		resp := &berthv1.ConvertResourceResponse{}
		noError(t, protojson.Unmarshal([]byte(post(q).body), resp))
		return resp
	}
	example := traffickind.LoadBalancer.Describe().GetExample()
	formatted := convert(&berthv1.ConvertResourceRequest{Kind: "load_balancer", Namespace: "shop", Name: "www", Spec: example})
	parsed := convert(&berthv1.ConvertResourceRequest{Kind: "load_balancer", Text: formatted.GetText()})
	if !proto.Equal(parsed, formatted) || !proto.Equal(parsed.GetSpec(), example) || !strings.HasPrefix(parsed.GetText(), `load_balancer "www" {`) {
		t.Errorf("formatted as %v, and parsed as %v", formatted, parsed)
	}
	for text, want := range map[string]string{
		"security_group \"a\" {\n  ingres {}\n}":                             "security_group.hcl:2:3",
		"security_group \"a\" {\n  ingress { from = [] }\n}":                 "would allow all sources",
		"security_group \"a\" {}\nsecurity_group \"b\" {}":                   "exactly one block",
		"security_group \"a\" {\n  ingress { from = [file(\"absent\")] }\n}": "a server cannot read files",
		"# no block": "problems",
	} {
		q := &berthv1.ConvertResourceRequest{Kind: "security_group", Text: text}
		if resp := convert(q); len(resp.GetProblems()) == 0 || resp.GetSpec() != nil {
			t.Errorf("%q: got %v", text, resp)
		}
		post(q).contains(t, http.StatusOK, want)
	}
	c.rest(viewer, "POST", "/v1/resource-conversions", `{"kind": "network", "spec": {"mtuu": 1}}`).contains(t, http.StatusBadRequest, "unknown field")
}

// TestReferencesCanBeSearched checks that the pickers of the console's forms name kinds that exist.
func TestReferencesCanBeSearched(t *testing.T) {
	c := newSecuredCluster(t)
	admin, seen, kinds := c.token("admin"), map[protoreflect.FullName]bool{}, map[string]bool{}
	var visit func(protoreflect.MessageDescriptor)
	visit = func(m protoreflect.MessageDescriptor) {
		if m == nil || seen[m.FullName()] {
			return
		}
		seen[m.FullName()] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			if ref := proto.GetExtension(f.Options(), berthv1.E_Spec).(*berthv1.SpecOptions).GetRef(); ref != "" {
				kinds[strings.TrimPrefix(ref, "*/")] = true
			}
			visit(f.Message())
		}
	}
	for _, kind := range resource.Kinds() {
		visit(kind.New().ProtoReflect().Descriptor())
	}
	if !kinds["network"] {
		t.Fatalf("the references are %v", kinds)
	}
	for kind := range kinds {
		c.rest(admin, "GET", "/v1/search?kind="+kind, "").contains(t, http.StatusOK, "results")
	}
}
