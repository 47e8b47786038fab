package packs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/jobspec"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// declared returns the keys of the revision's secrets and objects, in the order in which they are written.
func (d *deployment) declared() (keys []string) {
	for _, s := range d.result.Manifest().GetSecrets() {
		keys = append(keys, d.secretID(s).Key())
	}
	if d.result.Manifest().GetStore() != nil {
		keys = append(keys, d.stateID().Key())
	}
	for _, c := range d.changes {
		keys = append(keys, c.Key())
	}
	return keys
}

// volumeSources returns the prefixes of the volumes that jobs create for each instance, as "NAMESPACE/PREFIX".
func volumeSources(namespace string, docs []*jobspec.Document) (sources []string) {
	for _, doc := range docs {
		job, _ := doc.Spec.(*berthv1.Job)
		for _, g := range job.GetGroups() {
			for _, v := range g.GetVolumes() {
				if v.GetPerInstance() != nil {
					sources = append(sources, cmp.Or(doc.Namespace, namespace)+"/"+v.Grant(namespace).GetName())
				}
			}
		}
	}
	return sources
}

// checkOwnership refuses objects that belong to another installation or to none. Volumes and
// variables that belong to none are adopted.
func (d *deployment) checkOwnership() error {
	const remedy = "choose another name for the installation"
	claimed := slices.Concat(d.declared(), volumeSources(d.namespace, d.result.Documents))
	for r := range d.cfg.Store.View().Resources(packkind.Pack.Name, "") {
		if (key{r.GetNamespace(), r.GetName()}) == d.key {
			continue
		}
		other := packkind.Pack.Spec(r)
		for _, member := range slices.Concat(other.GetMembers(), other.GetVolumeSources()) {
			if !slices.Contains(claimed, member) {
				continue
			}
			if r.GetNamespace() != d.namespace {
				return problem.New(problem.Exists, "name", "%s belongs to an installation in another namespace", member).WithRemedy(remedy)
			}
			return problem.New(problem.Exists, "name", "%s belongs to the installation %q", member, r.GetName()).WithRemedy(remedy)
		}
	}
	for _, c := range d.changes {
		if c.Live != nil && c.Kind != "volume" && c.Kind != "var" && !slices.Contains(d.record.GetMembers(), c.Key()) {
			return problem.New(problem.Exists, "name", "%s already exists, and is not a part of %q", c.ID, d.name).WithRemedy(remedy + ", or delete that object")
		}
	}
	return nil
}

// claimMembers adds what the revision may create to the record.
func (d *deployment) claimMembers() {
	declared := d.declared()
	earlier := slices.DeleteFunc(d.record.GetMembers(), func(member string) bool { return slices.Contains(declared, member) })
	d.record.Members = append(earlier, declared...)
	d.record.VolumeSources = slices.Compact(slices.Sorted(slices.Values(append(d.record.VolumeSources, volumeSources(d.namespace, d.result.Documents)...))))
	d.record.Transient = nil
	for _, c := range d.changes {
		if job, ok := c.Spec().(*berthv1.Job); ok && !job.IsParent() && (job.GetType() == berthv1.Job_batch || job.GetType() == berthv1.Job_sysbatch) {
			d.record.Transient = append(d.record.Transient, c.Key())
		}
	}
	if d.record.Ports == nil {
		d.record.Ports = map[string]uint32{}
	}
	maps.Copy(d.record.Ports, d.input.Ports)
	d.record.Network, d.record.SecurityGroups, d.record.RefuseRevert = d.network, d.keptGroups, d.refusedReverts()
}

// member returns the object with a key. For a missing object, the error is NotFound and only the ID is set.
func (s *session) member(ctx context.Context, member string) (*apply.Object, error) {
	parts := strings.SplitN(member, "/", 3)
	id := apply.ID{Kind: parts[0], Namespace: parts[1], Name: parts[2]}
	kind, err := s.cluster.Kind(id.Kind)
	if err != nil {
		return &apply.Object{ID: id}, err
	}
	o, err := kind.Get(ctx, id)
	if err != nil {
		o = &apply.Object{ID: id}
	}
	return o, err
}

// members returns the existing members except the given ones, in the order in which to delete them.
func (s *session) members(ctx context.Context, except []string) (objects []*apply.Object, _ error) {
	for _, member := range slices.Backward(s.record.GetMembers()) {
		if slices.Contains(except, member) {
			continue
		}
		// A caller that may not read variables can still remove the other objects.
		if o, err := s.member(ctx, member); err == nil || o.Kind == "var" && problem.Is(err, problem.Denied) {
			objects = append(objects, o)
		} else if !problem.Is(err, problem.NotFound) {
			return nil, err
		}
	}
	rank := func(o *apply.Object) int { // jobs use everything else, except the kinds that follow them
		position := func(kind string) int {
			return slices.IndexFunc(s.cluster.Kinds, func(k *apply.Kind) bool { return k.Name == kind })
		}
		return max(position(o.Kind), position("job")-1)
	}
	slices.SortStableFunc(objects, func(a, b *apply.Object) int { return rank(b) - rank(a) })
	return apply.UsersFirst(objects), nil
}

// instanceVolumes returns the volumes PREFIX-INDEX of a source.
func (s *session) instanceVolumes(ctx context.Context, source string) (objects []*apply.Object, _ error) {
	namespace, prefix, _ := strings.Cut(source, "/")
	for v, err := range client.Pages(func(token string) ([]*berthv1.Volume, string, error) {
		r, err := s.api.Volumes.ListVolumes(ctx, &berthv1.ListVolumesRequest{Namespace: namespace, Prefix: prefix + "-", PageToken: token})
		return r.GetVolumes(), r.GetNextPageToken(), err
	}) {
		if err != nil {
			return nil, err
		}
		if _, err := strconv.ParseUint(strings.TrimPrefix(v.GetName(), prefix+"-"), 10, 32); err == nil && v.GetSpec().GetSizeMib() > 0 {
			objects = append(objects, apply.VolumeObject(v))
		}
	}
	return objects, nil
}

// holdsData reports whether only an explicit request deletes an object.
func (s *session) holdsData(o *apply.Object) bool {
	kind, _ := s.cluster.Kind(o.Kind) // the object was read through it
	return kind.Persistent
}

func (s *session) deleter() *apply.Deleter {
	deleter := s.cluster.Deleter()
	deleter.OnWait = func(o *apply.Object) { s.report("wait", o.ID.String(), "stopping") }
	return deleter
}

// remove deletes an object. It only stops a job with disks, and reports whether the object remains.
func (s *session) remove(ctx context.Context, deleter *apply.Deleter, o *apply.Object) (remains bool, _ error) {
	if o.KeepsDisks() && o.Status == berthv1.JobHealthStopped {
		return true, nil
	}
	if err := deleter.Delete(ctx, o); err != nil && !problem.Is(err, problem.NotFound) {
		return true, err
	}
	if o.KeepsDisks() {
		s.report("keep", o.ID.String(), "stopped, with its disks kept")
	} else {
		s.report("delete", o.ID.String(), "deleted")
	}
	return o.KeepsDisks(), nil
}

// prune deletes the members that the revision does not declare, except those that hold data or are in use.
func (d *deployment) prune(ctx context.Context) error {
	members := d.declared()
	obsolete, err := d.members(ctx, members)
	if err != nil {
		return err
	}
	deleter := d.deleter()
	for _, o := range obsolete {
		remains := true
		if !d.holdsData(o) {
			if remains, err = d.remove(ctx, deleter, o); problem.Is(err, problem.Conflict) {
				d.report("keep", o.ID.String(), "kept: "+problem.From(err).Reason)
			} else if err != nil {
				return err
			}
		}
		if remains {
			members = slices.Insert(members, 0, o.Key())
		}
	}
	d.record.Members = members
	return nil
}
