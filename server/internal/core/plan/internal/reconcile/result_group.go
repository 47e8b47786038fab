package reconcile

import (
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// A batch job's result_group decides its result. When that group has finished, the other groups
// are stopped, and their failures do not count.

// groupOrder returns the job's groups in the order of reconciliation: the result group first. A job
// that is one gang keeps its rank order.
func (r *reconciler) groupOrder() []*berthv1.Group {
	groups := r.Job.GetGroups()
	i := slices.IndexFunc(groups, func(g *berthv1.Group) bool { return g.GetName() == r.Job.GetResultGroup() })
	if i <= 0 || r.Job.GetGang() {
		return groups
	}
	return slices.Concat(groups[i:i+1], groups[:i], groups[i+1:])
}

// noteResult records whether the result group has finished. It is called after each group.
func (r *reconciler) noteResult(g *group) {
	if g.spec.GetName() == r.Job.GetResultGroup() && !r.Job.GetGang() {
		r.decided = len(g.live)+len(g.unreachable) == 0 && r.waiting == 0
	}
}

// resultReached reports whether every member of a gang's result group has succeeded.
func (r *reconciler) resultReached(x *gang) bool {
	result := r.groups[r.Job.GetResultGroup()]
	if !r.Job.GetGang() || result == nil {
		return false
	}
	succeeded := 0
	for _, a := range x.members {
		g := r.groups[a.GetGroup()]
		if r.outdated(g, a) {
			return false
		}
		if g == result && a.Wanted() && a.GetStatus() == berthv1.Alloc_complete && inRange(g, a) {
			succeeded++
		}
	}
	return succeeded > 0 && succeeded == scheduler.GroupCount(result.spec)
}

// stopAfterResult stops a group because the job's result is known.
func (r *reconciler) stopAfterResult(g *group) {
	for _, a := range g.live {
		r.stop(g, a, fmt.Sprintf("group %q, which decides the job's result, has finished", r.Job.GetResultGroup()))
	}
	for _, a := range g.unreachable {
		r.markLost(g, a)
	}
}
