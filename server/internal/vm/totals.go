package vm

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

// totals has what the admission of a VM needs to know about its whole namespace. It is corrected for each changed VM
// and job, so that many writes take linear time.
type totals struct {
	namespace string
	rehearsal *feature.Rehearsal // may be nil

	// pending has the names of the VMs that the controller has yet to see, and deleting of those that it has yet to
	// remove. A rehearsal adds none.
	pending, deleting map[string]bool

	// uses has the results of useOf by name, and sum is their total. uses is nil until a quota needs it.
	uses map[string]scheduler.Use
	sum  scheduler.Use
	// unplaced has the names of the VMs in uses that hold no grant. Their use depends on the namespace's policy.
	unplaced map[string]bool
}

func newTotals(view *state.View, namespace string, rehearsal *feature.Rehearsal) *totals {
	t := &totals{namespace: namespace, rehearsal: rehearsal, pending: map[string]bool{}, deleting: map[string]bool{}, unplaced: map[string]bool{}}
	for r := range view.Resources(vmkind.VM.Name, namespace) {
		t.classify(r.GetName(), r)
	}
	return t
}

// totalsOf returns the pending VMs of a write's namespace, and its use of an enforcedQuota. Outside a rehearsal, it
// renews w.View, to which both refer.
func (s *service) totalsOf(w *feature.Write) (pending []string, used scheduler.Use) {
	namespace := w.Next.GetNamespace()
	read := func(view *state.View, t *totals) {
		w.View, pending = view, slices.Sorted(maps.Keys(t.pending))
		if enforcedQuota(view, namespace) != nil {
			used = t.use(view)
		}
	}
	if w.Rehearsal == nil {
		s.totals.read(s.Store, namespace, read)
		return pending, used
	}
	tally := w.Rehearsal.Tally(vmkind.VM.Name, namespace)
	t, ok := tally.Sums.(*totals)
	if !ok {
		t = newTotals(w.View, namespace, w.Rehearsal)
		tally.Sums = t
	}
	for name := range tally.Changed {
		t.recount(w.View, name)
	}
	clear(tally.Changed)
	read(w.View, t)
	return pending, used
}

// isPending reports whether the controller has yet to act on the spec of a VM, which may be nil.
func isPending(r *berthv1.Resource) bool {
	return r.GetDeleteTime() == nil && r.GetStatus().GetObservedGeneration() != r.GetGeneration()
}

// classify updates pending and deleting for the VM with a name, which may be nil.
func (t *totals) classify(name string, r *berthv1.Resource) {
	setMember(t.pending, name, isPending(r))
	setMember(t.deleting, name, r.GetDeleteTime() != nil)
}

func setMember(set map[string]bool, name string, member bool) {
	if member {
		set[name] = true
	} else {
		delete(set, name)
	}
}

// use returns the namespace's use of its quota.
func (t *totals) use(view *state.View) (sum scheduler.Use) {
	if t.uses == nil {
		t.uses = map[string]scheduler.Use{}
		for job := range view.Jobs(t.namespace, "") {
			t.recount(view, job.GetName())
		}
		for r := range view.Resources(vmkind.VM.Name, t.namespace) {
			if view.Job(t.namespace, r.GetName()) == nil {
				t.recount(view, r.GetName())
			}
		}
	}
	sum.Add(t.sum) // a copy
	return sum
}

// recount corrects the sum for the job and the VM with a name.
func (t *totals) recount(view *state.View, name string) {
	if t.uses == nil {
		return
	}
	use, unplaced := t.useOf(view, name)
	t.sum.Add(use)
	t.sum = beyond(t.sum, t.uses[name])
	setMember(t.unplaced, name, unplaced)
	if t.uses[name] = use; !unplaced && use.Allocs == 0 { // any other use includes an allocation
		delete(t.uses, name)
	}
}

// useOf returns the use of the job and the VM with a name. A VM that is not placed yet counts as used, and so does a job
// or a VM that a rehearsal has changed.
func (t *totals) useOf(view *state.View, name string) (sum scheduler.Use, unplaced bool) {
	job, r := view.Job(t.namespace, name), view.Resource(vmkind.VM.Ref(t.namespace, name))
	var held scheduler.Use
	for row := range view.AllocRowsByJob(t.namespace, name) {
		// An instance on a failed node must not count beside its replacement. A VM has none until it is lost.
		replaced := row.Terminal() || row.Status() == berthv1.Alloc_unknown && !job.OwnedByVM()
		if job != nil && !replaced && view.Node(row.NodeID()) != nil {
			held.Add(scheduler.UseOf(row.Assignment()))
		}
	}
	sum.Add(held)
	if t.rehearsal != nil && job.GetSpecRevision() > t.rehearsal.Base.Revision() {
		sum.Add(beyond(t.memoized(job, func() scheduler.Use { return jobUse(job) }), held))
	}
	placed := held.Allocs > 0
	if r == nil || r.GetDeleteTime() != nil || placed && (t.rehearsal == nil || r == t.rehearsal.Base.Resource(r.Ref())) {
		return sum, false
	}
	sum.Add(beyond(t.memoized(r, func() scheduler.Use {
		d := load(r)
		if !placed {
			return d.use(view, d.startsStopped())
		}
		return d.use(view, d.isOff(d.alloc(view)))
	}), held))
	return sum, !placed
}

// memoized returns the result of use, which a rehearsal computes once for each stored message.
func (t *totals) memoized(stored proto.Message, use func() scheduler.Use) scheduler.Use {
	if t.rehearsal == nil {
		return use()
	}
	if t.rehearsal.Memo[stored] == nil {
		t.rehearsal.Memo[stored] = use()
	}
	return t.rehearsal.Memo[stored].(scheduler.Use)
}
