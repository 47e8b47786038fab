package reconcile

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A version that only updates injected tasks (Job.updated_by) is rolled out like any other, except
// that it has no canaries, and that its source can hold it.

// held reports whether a group has instances whose update waits for the source of its injected tasks.
func (r *reconciler) held(g *group) bool {
	if g.held == nil {
		g.held = new(r.Job.GetUpdatedBy() != "" && r.Held != nil &&
			slices.ContainsFunc(g.live, func(a *berthv1.Alloc) bool { return !r.updatesWithoutDisruption(g, a) }) && r.Held(r.Job.GetUpdatedBy()))
	}
	return *g.held
}
