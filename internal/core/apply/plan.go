package apply

import (
	"cmp"
	"context"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
)

// Plan is a validated set of changes, in the order in which they must be written.
type Plan struct {
	Changes []*Change
	byID    map[ID]*Change
	// declared counts the changes by kind and namespace.
	declared map[ID]int
	// installs has the namespaces with a new installation.
	installs map[string]bool
}

// pending returns the change that will write an object, or nil. It knows only the changes that
// precede the one being planned.
func (p *Plan) pending(id ID) *Change {
	if c := p.byID[id]; c != nil && c.Writes() {
		return c
	}
	return nil
}

// changesKind reports whether an earlier change writes an object of a kind.
func (p *Plan) changesKind(kind string) bool {
	return slices.ContainsFunc(p.Changes, func(c *Change) bool { return c.Kind == kind && p.pending(c.ID) != nil })
}

// creates reports whether an earlier change creates an object.
func (p *Plan) creates(id ID) bool { return p.byID[id] != nil && p.byID[id].Live == nil }

// checkIn returns the namespace in which to validate an object. Its own may not exist yet.
func (p *Plan) checkIn(namespace string) string {
	if p.creates(ID{Kind: "namespace", Name: namespace}) {
		return "default"
	}
	return namespace
}

// Plan validates the state that the changes would produce, and writes nothing. It sorts the changes so
// that they reach that state. A change replaces those obsolete objects, users first, that are in its way.
func (c *Cluster) Plan(ctx context.Context, changes []*Change, obsolete ...*Object) (*Plan, error) {
	p := &Plan{Changes: changes, byID: map[ID]*Change{}, declared: map[ID]int{}, installs: map[string]bool{}}
	for _, change := range changes {
		p.declared[ID{Kind: change.Kind, Namespace: change.Namespace}]++
		live, err := c.getAfterCleanup(ctx, change)
		switch {
		case err == nil:
			change.Live = live
		case endsPlanning(ctx, err):
			return nil, err
		case !problem.Is(err, problem.NotFound):
			change.err = err
		case change.Kind == installationKind:
			p.installs[change.Namespace] = true
		}
	}
	for _, change := range changes {
		if change.err == nil {
			change.err = p.check(ctx, change)
		}
		if endsPlanning(ctx, change.err) {
			return nil, change.err
		}
		p.byID[change.ID] = change
	}
	for again := true; again; again = p.deferRefused() {
		p.follow(nil)
		if err := c.sequence(ctx, p, obsolete); err != nil {
			return nil, err
		}
	}
	var found []*problem.Error
	for _, change := range changes {
		if err := cmp.Or(change.err, change.refused); err != nil && len(found) < jobspec.MaxDiagnostics {
			found = append(found, change.locate(err)...)
		}
	}
	return p, join(found)
}

// endsPlanning reports whether an error, which may be nil, is not about one object.
func endsPlanning(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || problem.Is(err, problem.Unavailable) || problem.Is(err, problem.Unauthenticated))
}

// check validates one change, given those before it.
func (p *Plan) check(ctx context.Context, c *Change) error {
	if same, err := p.matchesExport(ctx, c); same || err != nil {
		return err
	}
	err := c.kind.plan(ctx, c, p)
	if problem.Is(cmp.Or(err, c.refused), problem.Denied) && c.repeatsSetting() {
		c.Diff, c.refused, err = nil, nil, nil
	}
	if p.awaitsInstallation(c, cmp.Or(err, c.refused)) {
		c.late, c.refused, err = true, nil, nil
	}
	if err != nil && !p.outdatesCount(c, err) {
		return err
	}
	return cmp.Or(resource.CheckEmptyLists(c.spec, c.doc.EmptyLists()), p.checkCount(c, p.declared[ID{Kind: c.Kind, Namespace: c.Namespace}]))
}

// matchesExport reports whether a change only fixes addresses that the object holds. It then stays
// as it is, so that applying an export to its own cluster restarts nothing.
func (p *Plan) matchesExport(ctx context.Context, c *Change) (bool, error) {
	if !c.mayBeExported || c.Live == nil {
		return false, nil
	}
	bare, err := c.withoutHeld(ctx)
	if bare == nil || err != nil {
		return false, err
	}
	trial := *c
	trial.spec = bare
	return c.kind.plan(ctx, &trial, p) == nil && trial.refused == nil && !trial.Writes(), nil
}
