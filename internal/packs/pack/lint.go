package pack

import (
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// lintName is an installation's name that is unlikely to occur in a pack, and as long as a name can be.
const lintName = "lint-0123456789abcdefghijklmnopq"

// Lint checks a pack with the values of in, and with each option of each variable and both values of
// each bool. It returns the warnings of the first variant. The file example.vars.hcl provides further values.
func (p *Pack) Lint(in Input) (warnings []string, _ error) {
	if data, ok := p.files[exampleValues]; ok {
		in.ValueFiles = slices.Insert(slices.Clone(in.ValueFiles), 0, &berthv1.PackFile{Name: exampleValues, Data: data})
	}
	in.Name = lintName
	r, err := p.Render(in)
	if err != nil {
		return nil, err
	}
	for _, doc := range r.Documents {
		if job, ok := doc.Spec.(*berthv1.Job); ok {
			for _, w := range jobspec.Warnings(job) {
				warnings = append(warnings, doc.Place("")+": "+w)
			}
		}
	}
	if r.Info.GetReadme() == "" {
		warnings = append(warnings, "the pack has no README.md")
	}
	if err := r.lint(); err != nil {
		return warnings, err
	}
	for _, v := range r.Info.GetVariables() {
		if err := p.lintOptions(in, v); err != nil {
			return warnings, err
		}
	}
	return warnings, nil
}

func (p *Pack) lintOptions(in Input, v *berthv1.PackVariable) error {
	options := v.GetOptions()
	if v.GetType() == "bool" {
		options = []string{"true", "false"}
	}
	values := map[string]string{}
	maps.Copy(values, in.Values)
	for _, option := range options {
		values[v.GetName()], in.Values = option, values
		if _, err := p.Describe(in); err != nil { // a validation may require other values with this one
			continue
		}
		r, err := p.Render(in)
		if err == nil {
			err = r.lint()
		}
		if err != nil {
			cause := problem.From(err)
			return &problem.Error{Kind: cause.Kind, Reason: "the pack is invalid with -set " + v.GetName() + "=" + option, Causes: []*problem.Error{cause}}
		}
	}
	return nil
}

func (r *Rendered) lint() error {
	c := &checker{Rendered: r}
	add := func(place, remedy, format string, args ...any) {
		c.found = append(c.found, problem.New(problem.Invalid, place, format, args...).WithRemedy("%s", remedy))
	}
	for _, v := range r.parsed.Variables {
		if v.Type == "any" || v.Description == "" {
			add(v.Place, "", "variable %q needs a type and a description", v.Name)
		}
	}
	seen := map[string]bool{}
	for _, doc := range r.Documents {
		if !strings.Contains(doc.Name, lintName) {
			add(doc.Place(""), "omit the label, and set name = pack.name", "two installations would both declare %s %q", doc.Kind, doc.Name)
		}
		if key := doc.Kind + "/" + doc.Namespace + "/" + doc.Name; seen[key] {
			add(doc.Place(""), "", "%s %q is declared twice", doc.Kind, doc.Name)
		} else {
			seen[key] = true
		}
		if def := resource.Lookup(doc.Kind); def != nil {
			jobspec.ApplyDefaults(doc.Spec)
			if _, err := def.Check(doc.Spec); err != nil {
				p := problem.From(err)
				add(doc.Place(p.Field), p.Remedy, "%s", p.Reason)
			}
		}
	}
	return c.err()
}
