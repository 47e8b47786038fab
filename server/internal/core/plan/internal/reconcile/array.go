package reconcile

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// limitParallel withdraws the asks that would take a batch group above max_parallel. The group's
// asks start at position first, with retries before new indexes. An allocation counts until it has
// exited or is lost, which triggers the evaluation that asks for the next index.
func (r *reconciler) limitParallel(g *group, first int) {
	free := int(g.spec.GetMaxParallel())
	if free == 0 {
		return
	}
	lostNow := map[string]bool{}
	for _, c := range r.result.Changes {
		if c.GetStatus() == berthv1.Alloc_lost {
			lostNow[c.GetAllocId()] = true
		}
	}
	for _, a := range g.all {
		if !a.Terminal() && !lostNow[a.GetId()] {
			free--
		}
	}
	kept := r.result.Asks[:first]
	for _, ask := range r.result.Asks[first:] {
		if !ask.Replaces {
			n := min(ask.Count, max(free, 0))
			g.outcome.Wanted -= uint32(ask.Count - n)
			ask.Count, free = n, free-n
		}
		if ask.Count > 0 {
			kept = append(kept, ask)
		}
	}
	r.result.Asks = kept
}
