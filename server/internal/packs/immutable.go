package packs

import (
	"context"
	"maps"
	"slices"

	"github.com/berthd/berth/internal/packs/pack"
	"github.com/berthd/berth/problem"
)

// installedValues returns the effective values that the data was created with, or nil if they are unknown.
func (d *deployment) installedValues(ctx context.Context) (map[string]string, error) {
	owner := d.session
	if d.q.GetData() {
		owner = d.original
	}
	revision := lastDeployed(owner.record.GetHistory())
	if revision == nil {
		return nil, nil
	}
	p, content, err := owner.content(ctx, revision)
	if err != nil {
		return nil, err
	}
	old, err := p.Describe(pack.Input{Name: owner.name, Namespace: d.namespace, Stored: content.GetValues()})
	if err != nil { // an upgrade must remain possible if a newer Berth refuses the old files
		d.report("warning", "", "the immutable variables were not checked: "+problem.From(err).Reason)
		return nil, nil
	}
	return old.Effective, nil
}

// describeKeepingImmutable evaluates a pack. Where this version has changed the default of an immutable variable,
// it first adds the installed value to in, because the upgrade would otherwise be refused.
func describeKeepingImmutable(p *pack.Pack, in *pack.Input, installed map[string]string, unset []string) (*pack.Rendered, error) {
	r, err := p.Describe(*in)
	if err != nil {
		return nil, err
	}
	kept := map[string]string{}
	for _, name := range changedImmutable(r, installed) {
		if _, explicit := r.Explicit[name]; !explicit && !slices.Contains(unset, name) {
			kept[name] = installed[name]
		}
	}
	if len(kept) == 0 {
		return r, nil
	}
	maps.Copy(kept, in.Stored)
	in.Stored = kept
	return p.Describe(*in)
}

func changedImmutable(r *pack.Rendered, installed map[string]string) (names []string) {
	for _, name := range r.Manifest().GetImmutable() {
		if before := installed[name]; before != "" && before != r.Effective[name] {
			names = append(names, name)
		}
	}
	return names
}

// checkImmutable returns an error if an immutable variable differs from its installed value.
func checkImmutable(r *pack.Rendered, installed map[string]string) error {
	changed := changedImmutable(r, installed)
	if len(changed) == 0 {
		return nil
	}
	return problem.New(problem.Invalid, "values."+changed[0], "the value cannot change after the installation; it is %.200s", installed[changed[0]]).
		WithRemedy("keep that value, or install the pack under another name")
}
