package provider

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/terraform-plugin-framework/diag"
	"github.com/hashicorp/terraform-plugin-framework/providerserver"
	"github.com/hashicorp/terraform-plugin-framework/resource"
	"github.com/hashicorp/terraform-plugin-go/tfprotov6"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/berthd/berth/internal/core/apply"
	kinds "github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestEveryKindHasAValidSchema(t *testing.T) {
	r, err := providerserver.NewProtocol6(New())().GetProviderSchema(t.Context(), &tfprotov6.GetProviderSchemaRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, d := range r.Diagnostics {
		t.Errorf("%s: %s", d.Summary, d.Detail)
	}
	for _, kind := range writableKinds() {
		if r.ResourceSchemas["berth_"+kind.Name] == nil {
			t.Errorf("no resource for %s", kind.Name)
		}
		for _, f := range fields(kind.Spec.ProtoReflect().Descriptor()) {
			if common(kind.Namespaced)[f.name] != nil && kind.Name != "job" {
				t.Errorf("the provider hides the field %s of %s", f.name, kind.Name)
			}
		}
	}
}

func objectOf(t *testing.T, name string) *object {
	t.Helper()
	kind, err := offline().Kind(name)
	if err != nil {
		t.Fatal(err)
	}
	return &object{kind: kind}
}

func TestImportedStateDeclaresTheSameSpec(t *testing.T) {
	for _, def := range kinds.Kinds() {
		if def.About().ManagedBy != "" {
			continue
		}
		t.Run(def.About().Name, func(t *testing.T) {
			o, spec, state := objectOf(t, def.About().Name), def.New(), values{"name": "x"}
			if err := kinds.Decode(def.Describe().GetExample(), spec); err != nil {
				t.Fatal(err)
			}
			jobspec.ApplyDefaults(spec)
			if err := o.adopt(state, nil, &apply.Object{Spec: spec}); err != nil {
				t.Fatal(err)
			}
			var r resource.SchemaResponse
			o.Schema(t.Context(), resource.SchemaRequest{}, &r)
			change, err := o.parse(offline(), asValues(plain(typed(r.Schema.Type().TerraformType(t.Context()), state))))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(spec, change.Spec(), protocmp.Transform()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestDriftChangesOnlyTheFieldsThatDiffer(t *testing.T) {
	o := objectOf(t, "namespace")
	state := values{"name": "shop", "description": "Shop", "quota": values{"memory": "1024MiB", "disk": "1024MiB"}}
	expected, err := o.parse(offline(), state)
	if err != nil {
		t.Fatal(err)
	}
	live := proto.CloneOf(expected.Spec().(*berthv1.NamespaceManifest))
	live.Description, live.Borrow, live.Quota.DiskMib = "", true, 2048
	if err := o.adopt(state, expected, &apply.Object{Spec: live}); err != nil {
		t.Fatal(err)
	}
	want := values{"name": "shop", "borrow": true, "quota": values{"memory": "1024MiB", "disk": "2GiB"}}
	if diff := cmp.Diff(want, state); diff != "" {
		t.Error(diff)
	}
}

const jobSpec = `{"name": "web", "groups": [{"name": "g", "tasks": [{"name": "t", "driver": "exec", "config": {"command": "/bin/true"}}]}]}`

func TestJobSpecMustMatchTheName(t *testing.T) {
	for name, valid := range map[string]bool{"web": true, "api": false} {
		if _, err := objectOf(t, "job").parse(offline(), values{"name": name, "spec": jobSpec}); (err == nil) != valid {
			t.Errorf("name %q: error %v", name, err)
		}
	}
}

func TestJobDriftWithoutADryRun(t *testing.T) {
	state := values{"name": "web", "spec": notReady + jobSpec}
	for _, stopped := range []bool{true, true, false} {
		expected, err := objectOf(t, "job").parse(offline(), state)
		if err != nil {
			t.Fatal(err)
		}
		live, want := proto.CloneOf(jobspec.Canonicalize(expected.Spec().(*berthv1.Job))), notReady+jobSpec
		if stopped {
			live.Stopped, live.Groups[0].Tasks[0].User = true, "other"
			want = drifted + "groups[g].tasks[t].user\n" + drifted + "stopped\n" + want
		}
		if markDrift(state, localDiff(expected, &apply.Object{Stored: live})); state["spec"] != want {
			t.Errorf("got %s\nwant %s", state["spec"], want)
		}
	}
}

func TestEveryCauseIsReported(t *testing.T) {
	var got, want diag.Diagnostics
	report(&got, "s", problem.Join(problem.Invalid, "2 errors", []*problem.Error{{Field: generatedFile + ":1:9", Reason: "a"}, {Field: "spec:2:1", Reason: "b"}}))
	want.AddError("s", "a")
	want.AddError("s", "spec:2:1: b")
	if !got.Equal(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
