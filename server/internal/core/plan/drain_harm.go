package plan

import (
	"iter"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// DrainHarm yields the allocations that would delay a simulated drain, or that are VMs and would restart, with the reason.
func DrainHarm(view *state.View, o *simulator.Outcome) iter.Seq2[*berthv1.Alloc, string] {
	return func(yield func(*berthv1.Alloc, string) bool) {
		for _, c := range o.Casualties {
			job := view.Job(c.Alloc.GetNamespace(), c.Alloc.GetJob())
			if job.GetType() != berthv1.Job_system && job.Maintenance() == "" && !yield(c.Alloc, c.Detail) {
				return
			}
		}
		for _, r := range o.Restarts {
			a := r.Previous
			g := view.Job(a.GetNamespace(), a.GetJob()).GroupNamed(a.GetGroup())
			if g != nil && persist.HasVM(g) && !r.Live && !a.Stopped() && !yield(a, "the VM cannot migrate live") {
				return
			}
		}
	}
}

// Leaving returns the nodes, other than one, whose work is moving away or is about to.
func Leaving(view *state.View, except string) (ids []string) {
	for n := range view.Nodes("") {
		draining := n.GetDrain() != nil && n.GetDrain().GetDoneTime() == nil
		if n.GetId() != except && (draining || n.GetHold().Counts() && n.GetHold().GetCordoned()) {
			ids = append(ids, n.GetId())
		}
	}
	return ids
}
