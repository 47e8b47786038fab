package apply

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Change is one declared object, and how it differs from the cluster's.
type Change struct {
	ID
	// Live is nil if the object is new.
	Live     *Object
	Diff     []*berthv1.FieldDiff
	Warnings []string
	// Skipped is set if the declaration lacks the secret values that the object needs, or would repeat
	// an operation.
	Skipped bool
	// Replaces are the obsolete objects that Write deletes, because they are in the way.
	Replaces []*Object
	// Timeout, if set before writing, is how long an installation waits for its objects. Without it,
	// the pack's hooks do not run.
	Timeout time.Duration
	// Unbuilt, if set before planning, compares a job without admission, because its image does not exist yet.
	Unbuilt bool
	// Retry, if set before planning, submits an unchanged job again if it or its rollout has failed.
	Retry bool

	kind *Kind
	doc  *jobspec.Document
	// spec is the declared spec. A handler's plan may complete it.
	spec proto.Message
	// planned lists the declared resources that may refer back to this one.
	planned []*berthv1.ResourceRef
	// secrets are the declared variables of an installation, by the name of the secret.
	secrets map[string]*Change
	// mayBeExported is set if the spec may have the addresses that an export adds.
	mayBeExported bool
	// err is why the change is invalid. refused is the servers' verdict on a resource, which depends on
	// the other changes.
	err, refused error
	// step writes a resource. It may be nil.
	step *step
	// late is set if the servers can judge the object only by what installations or jobs will become. It
	// is validated when it is written, after the others.
	late bool
}

// Spec returns the declared spec.
func (c *Change) Spec() proto.Message { return c.spec }

// Writes reports whether the object must be created or updated.
func (c *Change) Writes() bool { return !c.Skipped && (c.Live == nil || len(c.Diff) > 0) }

// Action returns "created", "updated", "unchanged" or "skipped".
func (c *Change) Action() string {
	switch {
	case c.Skipped:
		return "skipped"
	case c.Live == nil:
		return "created"
	case len(c.Diff) > 0:
		return "updated"
	}
	return "unchanged"
}

// compare sets Diff from the live spec.
func (c *Change) compare() {
	var live proto.Message
	if c.Live != nil {
		live = c.Live.Spec
	}
	c.Diff = jobspec.DiffMessages(live, c.spec)
}

// locate returns err with the place in the file that it concerns.
func (c *Change) locate(err error) (located []*problem.Error) {
	p := problem.From(err)
	for _, cause := range p.Causes {
		located = append(located, c.locate(cause)...)
	}
	if len(located) > 0 {
		return located
	}
	field := p.Field
	for _, prefix := range []string{c.Kind + ".", "spec.", "variable."} {
		field = strings.TrimPrefix(field, prefix)
	}
	place, reason := c.doc.Place(field), p.Reason
	// The place is only that of an enclosing block if, for example, the field is omitted.
	if i := strings.LastIndexByte(field, '.'); i > 0 && p.Kind == problem.Invalid && place == c.doc.Place(field[:i]) && !strings.Contains(reason, field[i+1:]) {
		reason += " (in " + field + ")"
	}
	return []*problem.Error{{Kind: p.Kind, Field: place, Reason: c.ID.String() + ": " + reason, Remedy: p.Remedy, NamespacedCommands: p.NamespacedCommands}}
}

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

// Read parses files. It returns their objects in the order in which they must be written.
func (c *Cluster) Read(files []jobspec.File, opts jobspec.Options) ([]*Change, error) {
	docs, err := jobspec.ParseDocuments(files, opts, c.documentKinds())
	if err != nil {
		return nil, err
	}
	changes, err := c.Changes(docs)
	for _, change := range changes {
		change.mayBeExported = true
	}
	return changes, err
}

// Changes is like Read for parsed documents, which it modifies.
func (c *Cluster) Changes(docs []*jobspec.Document) ([]*Change, error) {
	var changes []*Change
	var found []*problem.Error
	byID := map[ID]*Change{}
	for _, doc := range docs {
		kind, _ := c.Kind(doc.Kind)
		change := &Change{ID: kind.ID(cmp.Or(doc.Namespace, c.api.Namespace()), doc.Name), kind: kind, doc: doc, spec: doc.Spec}
		if job, ok := doc.Spec.(*berthv1.Job); ok {
			job.Namespace = change.Namespace
		} else {
			jobspec.ApplyDefaults(change.spec)
		}
		if first := byID[change.ID]; first != nil {
			found = append(found, change.locate(problem.New(problem.Invalid, "", "already declared at %s", first.doc.Place("")))...)
		}
		changes, byID[change.ID] = append(changes, change), change
	}
	if len(found) > 0 {
		return nil, join(found)
	}
	slices.SortStableFunc(changes, c.compareOrder)
	return order(changes, byID)
}

// compareOrder sorts changes by kind. Among installations and jobs, those that fix the addresses of
// instances come first, because any other could be assigned one of those.
func (c *Cluster) compareOrder(a, b *Change) int {
	position := func(kind string) int { return slices.IndexFunc(c.Kinds, func(k *Kind) bool { return k.Name == kind }) }
	rank := func(change *Change) int {
		switch {
		case !change.fixesInstances():
			return 3 * position(change.Kind)
		case change.Kind == installationKind: // it may have other jobs too
			return 3*position(installationKind) - 1
		}
		return 3*position(installationKind) - 2
	}
	return rank(a) - rank(b)
}

// order moves each object after the declared objects that it refers to.
func order(changes []*Change, byID map[ID]*Change) (sorted []*Change, _ error) {
	done := map[*Change]bool{} // false while its references are being visited
	var visit func(c *Change, path []string) error
	visit = func(c *Change, path []string) error {
		path = append(path, c.ID.String())
		if finished, seen := done[c]; finished {
			return nil
		} else if seen {
			return join(c.locate(problem.New(problem.Invalid, "", "circular reference: %s", strings.Join(path[slices.Index(path, c.ID.String()):], " -> "))))
		}
		done[c] = false
		for _, id := range c.references() {
			if def := resource.Lookup(id.Kind); id.Kind == c.Kind && byID[id] != nil && def != nil && def.About().Cyclic {
				c.planned = append(c.planned, def.About().Ref(id.Namespace, id.Name))
				if _, seen := done[byID[id]]; seen {
					continue
				}
			}
			if target := byID[id]; target != nil {
				if err := visit(target, path); err != nil {
					return err
				}
			}
		}
		done[c], sorted = true, append(sorted, c)
		return nil
	}
	for _, c := range changes {
		if err := visit(c, nil); err != nil {
			return nil, err
		}
	}
	return sorted, nil
}

// references lists the objects that this one needs.
func (c *Change) references() (ids []ID) {
	add := func(kind, name string) {
		ids = append(ids, resourceID(ID{kind, c.Namespace, name}.ref()))
	}
	if def := resource.Lookup(c.Kind); def != nil {
		refs, _ := def.Check(c.spec) // the servers report errors
		for _, ref := range refs {
			add(ref.Kind, ref.Name)
		}
		for _, v := range def.Reads(&berthv1.Resource{Namespace: c.Namespace, Spec: resource.Encode(c.spec)}) {
			ids = append(ids, ID{"var", v.Namespace, v.Name})
		}
	}
	if volume, ok := c.spec.(*berthv1.VolumeManifest); ok && volume.GetClone() != "" {
		source, _, _ := strings.Cut(volume.GetClone(), "@")
		ids = append(ids, ID{c.Kind, c.Namespace, source})
	}
	if job, ok := c.spec.(*berthv1.Job); ok {
		ids = append(ids, ID{Kind: "reservation", Name: job.GetReservation()})
		for _, d := range job.GetDependsOn() {
			ids = append(ids, ID{"job", c.Namespace, d.GetJob()})
		}
		for _, def := range resource.Kinds() {
			if usedBy := def.About().UsedBy; usedBy != nil {
				for _, name := range usedBy(job) {
					add(def.About().Name, name)
				}
			}
		}
	}
	return ids
}

// Plan validates the state that the changes would produce, and writes nothing. It sorts the changes so
// that they reach that state. A change replaces those obsolete objects, users first, that are in its way.
func (c *Cluster) Plan(ctx context.Context, changes []*Change, obsolete ...*Object) (*Plan, error) {
	p := &Plan{Changes: changes, byID: map[ID]*Change{}, declared: map[ID]int{}, installs: map[string]bool{}}
	for _, change := range changes {
		p.declared[ID{Kind: change.Kind, Namespace: change.Namespace}]++
		live, err := change.kind.get(ctx, change.ID)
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
	for again := true; again; again = p.deferToJobs() {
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

// awaitsInstallation reports whether a new object, with the result err, may need a new installation's objects.
func (p *Plan) awaitsInstallation(c *Change, err error) bool {
	if c.Live != nil || c.Kind == installationKind || !p.installs[c.Namespace] {
		return false
	}
	return problem.Is(err, problem.NotFound) || err == nil && slices.ContainsFunc(c.references(), func(id ID) bool { return p.byID[id] != nil && p.byID[id].late })
}

// deferToJobs makes the changes late for which awaitsJobs is true, and reports whether there are any.
func (p *Plan) deferToJobs() (found bool) {
	for _, c := range p.Changes {
		if p.awaitsJobs(c) {
			c.late, c.refused, found = true, nil, true
		}
	}
	return found
}

// awaitsJobs reports whether a resource's addresses were refused by the networks of jobs that are about to change.
func (p *Plan) awaitsJobs(c *Change) bool {
	if c.refused == nil {
		return false
	}
	info, field := resource.Lookup(c.Kind).About(), problem.From(c.refused).Field
	if info.Order != resource.AfterJobs || info.Addressing == nil || !strings.Contains(field, "address") && !slices.Contains(info.Addressing.Sources, field) {
		return false
	}
	if slices.ContainsFunc(info.Addressing.Sources, func(source string) bool { return source != field && len(slotOf(c.spec, source).get()) > 0 }) {
		return false // the spec itself selects where the addresses come from
	}
	networks := resource.Network.UsedBy
	return slices.ContainsFunc(p.Changes, func(other *Change) bool {
		job, isJob := other.spec.(*berthv1.Job)
		return isJob && other.Namespace == c.Namespace && other.Live != nil && !slices.Equal(networks(job), networks(stored[*berthv1.Job](other.Live)))
	})
}

// Write writes a planned change. A job, resource or variable that has changed since is refused. Resources
// that must change together are all written with the first of them.
func (c *Change) Write(ctx context.Context) (err error) {
	if c.step != nil {
		err = c.step.run(ctx)
	} else {
		err = c.kind.write(ctx, c)
	}
	if err != nil {
		return join(c.locate(err))
	}
	return nil
}

// Current returns the object as it is now.
func (c *Change) Current(ctx context.Context) (*Object, error) { return c.kind.get(ctx, c.ID) }

func join(found []*problem.Error) error {
	if len(found) == 0 {
		return nil
	}
	return problem.Join(found[0].Kind, "", found)
}
