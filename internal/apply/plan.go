package apply

import (
	"cmp"
	"context"
	"slices"
	"strings"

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
	// Skipped is set if the declaration lacks the secret values that the object needs.
	Skipped bool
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
	docs, err := jobspec.ParseDocuments(files, opts, DocumentKinds())
	if err != nil {
		return nil, err
	}
	return c.Changes(docs)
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
	rank := func(change *Change) int { return slices.Index(c.Kinds, change.kind) }
	slices.SortStableFunc(changes, func(a, b *Change) int { return rank(a) - rank(b) })
	return order(changes, byID)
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
		ref := resource.Lookup(kind).About().Ref(c.Namespace, name)
		ids = append(ids, resourceID(ref))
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

// Plan validates every change against the cluster, and writes nothing.
func (c *Cluster) Plan(ctx context.Context, changes []*Change) (*Plan, error) {
	p := &Plan{Changes: changes, byID: map[ID]*Change{}}
	declared := map[ID]int{} // by kind and namespace
	for _, change := range changes {
		declared[ID{Kind: change.Kind, Namespace: change.Namespace}]++
	}
	var found []*problem.Error
	for _, change := range changes {
		live, err := change.kind.get(ctx, change.ID)
		if err == nil {
			change.Live = live
		}
		if err == nil || problem.Is(err, problem.NotFound) {
			err = change.kind.plan(ctx, change, p)
		}
		if err == nil || p.outdatesCount(change, err) {
			err = cmp.Or(resource.CheckEmptyLists(change.spec, change.doc.EmptyLists()), p.checkCount(change, declared[ID{Kind: change.Kind, Namespace: change.Namespace}]))
		}
		switch kind := problem.KindOf(err); {
		case err == nil:
		case ctx.Err() != nil, kind == problem.Unavailable, kind == problem.Unauthenticated:
			return nil, err
		default:
			found = append(found, change.locate(err)...)
		}
		if p.byID[change.ID] = change; len(found) >= jobspec.MaxDiagnostics {
			break
		}
	}
	return p, join(found)
}

// Write writes a planned change. A job, resource or variable that has changed since is refused.
func (c *Change) Write(ctx context.Context) error {
	if err := c.kind.write(ctx, c); err != nil {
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
