package provider

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// generatedFile names the file that is generated from a resource's attributes.
const generatedFile = "(attributes)"

// These lines precede a job's spec in the state, so that it differs from the configuration.
const (
	drifted  = "# changed outside Terraform: "
	notReady = "# not ready\n"
)

// withoutDrift returns a job's spec without the lines of markDrift.
func withoutDrift(state values) string {
	spec := text(state, "spec")
	for strings.HasPrefix(spec, drifted) {
		_, spec, _ = strings.Cut(spec, "\n")
	}
	return spec
}

// markDrift lists the fields of a job that differ from its spec. It omits their values, which may
// come from sensitive variables.
func markDrift(state values, diff []*berthv1.FieldDiff) {
	var lines strings.Builder
	for _, d := range diff {
		lines.WriteString(drifted + strings.ReplaceAll(d.GetPath(), "\n", " ") + "\n")
	}
	state["spec"] = lines.String() + withoutDrift(state)
}

// localDiff compares a job without the servers' dry run, and so without the namespace's defaults.
func localDiff(expected *apply.Change, live *apply.Object) []*berthv1.FieldDiff {
	job := live.Stored.(*berthv1.Job)
	diff := jobspec.Diff(job.WithoutInjected(), jobspec.Canonicalize(expected.Spec().(*berthv1.Job)))
	if job.GetStopped() {
		diff = append(diff, &berthv1.FieldDiff{Path: "stopped"})
	}
	return diff
}

func text(state values, name string) string {
	s, _ := state[name].(string)
	return s
}

// parse returns the object that a resource's attributes declare, with defaults applied.
func (o *object) parse(cluster *apply.Cluster, state values) (*apply.Change, error) {
	id := o.id(state)
	file, opts := jobspec.File{Name: "spec", Data: []byte(strings.TrimPrefix(withoutDrift(state), notReady))}, jobspec.Options{}
	if o.isJob() {
		opts.Variables = elements(state["variables"])
	} else {
		spec := declared(o.kind.Spec.ProtoReflect().Descriptor(), state)
		if o.kind.Namespaced {
			spec["namespace"] = id.Namespace
		}
		file.Name, opts.Format = generatedFile, jobspec.JSON
		file.Data, _ = json.Marshal(values{id.Kind: values{id.Name: spec}}) // it has only JSON's types
	}
	docs, err := jobspec.ParseDocuments([]jobspec.File{file}, opts, apply.DocumentKinds())
	if invalid := (*jobspec.Errors)(nil); errors.As(err, &invalid) && !o.isJob() {
		return nil, withoutSource(invalid)
	} else if err != nil {
		return nil, err
	}
	if len(docs) != 1 || docs[0].Kind != id.Kind || docs[0].Name != id.Name {
		return nil, problem.New(problem.Invalid, "spec", "must declare the %s %q and nothing else", id.Kind, id.Name)
	}
	docs[0].Namespace = cmp.Or(docs[0].Namespace, id.Namespace)
	changes, err := cluster.Changes(docs)
	if err != nil {
		return nil, err
	}
	if o.conn != nil && changes[0].ID != id {
		return nil, problem.New(problem.Invalid, "spec", "has the namespace %q, but the resource has %q", changes[0].Namespace, id.Namespace).
			WithRemedy("set the resource's namespace to the same")
	}
	return changes[0], nil
}

// withoutSource omits the generated file, which users do not know and which may hold secrets.
func withoutSource(invalid *jobspec.Errors) error {
	var all []error
	for _, d := range invalid.Diagnostics {
		all = append(all, problem.New(problem.Invalid, d.Path, "%s", d.Summary).WithRemedy("%s", d.Hint))
	}
	return errors.Join(all...)
}

// adopt changes state to describe a live object. expected is what state declares, and may be nil.
func (o *object) adopt(state values, expected *apply.Change, live *apply.Object) error {
	if o.isJob() {
		spec, err := jobspec.Marshal(live.Spec.(*berthv1.Job), jobspec.HCL)
		if state["spec"] = string(spec); live.Status == berthv1.JobHealthStopped {
			state["spec"] = "# stopped\n" + string(spec)
		}
		return err
	}
	spec := live.Spec
	if variable, ok := live.Stored.(*berthv1.Variable); ok { // an export would omit the values
		spec = variableOf(variable, expected)
	}
	is, err := encode(spec)
	if err != nil {
		return err
	}
	var want values
	if expected != nil {
		if want, err = encode(expected.Spec()); err != nil {
			return err
		}
	}
	refresh(spec.ProtoReflect().Descriptor(), state, want, is)
	return nil
}

// variableOf omits the values of the items that the declaration only keeps.
func variableOf(v *berthv1.Variable, expected *apply.Change) *berthv1.VariableManifest {
	m := &berthv1.VariableManifest{Items: proto.CloneOf(v).GetItems()}
	if expected != nil {
		declared := expected.Spec().(*berthv1.VariableManifest)
		m.Keep = declared.GetKeep()
		for _, name := range m.GetKeep() {
			if _, set := declared.GetItems()[name]; !set {
				delete(m.Items, name)
			}
		}
	}
	return m
}

// encode returns a spec with the names and units of files.
func encode(spec proto.Message) (values, error) {
	data, err := jobspec.MarshalDocuments([]*jobspec.Document{{Kind: "kind", Name: "name", Spec: spec}}, jobspec.JSON)
	if err != nil {
		return nil, err
	}
	var file map[string]map[string]values
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if err := decoder.Decode(&file); err != nil {
		return nil, fmt.Errorf("decoding the spec: %w", err)
	}
	return file["kind"]["name"], nil
}

// details returns the status of a resource as JSON. Other kinds have only a summary.
func details(live *apply.Object) string {
	status := values{}
	if r, ok := live.Stored.(*berthv1.Resource); ok {
		status = r.GetStatus().GetDetails().AsMap()
	}
	status["ready"] = live.Ready
	data, _ := json.Marshal(status) // it has only JSON's types
	return string(data)
}
