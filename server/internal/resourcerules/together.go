package resourcerules

import (
	"iter"
	"slices"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// Checker returns an error if a change, which sets or deletes, cannot be applied to a state.
type Checker func(*state.View, *berthv1.ResourceChanged) error

// CheckTogether checks each change against the state that all the others would produce, once their
// controllers have acted. It yields the index and the error of each refused change, and leaves d
// unchanged. The changes must be of different objects.
func CheckTogether(d *state.Draft, changes []*berthv1.ResourceChanged, check Checker) iter.Seq2[int, error] {
	return func(yield func(int, error) bool) {
		after := d.Copy()
		for _, c := range changes {
			project(after, c, changes)
		}
		for i, c := range changes {
			next := after.Resource(c.GetRef())
			after.SetResource(c.GetRef(), d.Resource(c.GetRef()))
			err := check(&after.View, c)
			after.SetResource(c.GetRef(), next)
			if err != nil && !yield(i, err) {
				return
			}
		}
	}
}

// takers counts the changes that fix an address which c stops fixing. The address moves only if they are
// all in one log entry; see resource.HandsOver.
func takers(d *state.Draft, c *berthv1.ResourceChanged, changes []*berthv1.ResourceChanged) (n int) {
	kind := resource.Lookup(c.GetRef().GetKind())
	if kind == nil || c.GetSet() == nil {
		return 0
	}
	for _, address := range kind.About().Addressing.Unfixes(d.Resource(c.GetRef()), c.GetSet().GetSpec(), d.Resource) {
		for _, other := range changes {
			if resource.Requests(&berthv1.Resource{Spec: other.GetSet().GetSpec()}, address) {
				n++
			}
		}
	}
	return n
}

// project applies one of some simultaneous changes, and its consequences. It reports whether those take
// a controller's time.
func project(d *state.Draft, c *berthv1.ResourceChanged, changes []*berthv1.ResourceChanged) (delayed bool) {
	ref, set := c.GetRef(), c.GetSet()
	stored := d.Resource(ref)
	switch {
	case ref.GetKind() == "job":
		d.HideJob(ref.GetNamespace(), ref.GetName())
		return true
	case set == nil:
		dropOwned(d, stored, true)
		d.SetResource(ref, nil)
		return true
	}
	next := &berthv1.Resource{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(),
		Spec: set.GetSpec(), References: set.GetReferences(), ByTenant: set.GetByTenant(), Status: stored.GetStatus(),
	}
	if kind := resource.Lookup(ref.GetKind()); kind != nil && kind.About().Addressing.Releases(stored, set.GetSpec(), d.Resource) || takers(d, c, changes) > 0 {
		next.Status, delayed = nil, true
		dropOwned(d, stored, false)
	}
	d.SetResource(ref, next)
	return delayed
}

// dropOwned removes the resources, and optionally the jobs, that a resource maintains. r may be nil.
func dropOwned(d *state.Draft, r *berthv1.Resource, jobs bool) {
	if r.GetNamespace() == "" {
		return
	}
	owner := r.AsOwner()
	for _, kind := range resource.Kinds() {
		for _, other := range slices.Collect(d.Resources(kind.About().Name, r.GetNamespace())) {
			if other.GetOwner() == owner {
				d.SetResource(other.Ref(), nil)
			}
		}
	}
	if !jobs {
		return
	}
	for _, job := range slices.Collect(d.Jobs(r.GetNamespace(), "")) {
		if job.GetOwner() == owner {
			d.HideJob(job.GetNamespace(), job.GetName())
		}
	}
}
