package reconcile

import (
	"cmp"
	"errors"
	"slices"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Totals returns the changes of the whole rollout of the job's newest version, by group name. They
// are the counts that Describe reports, whereas Reconcile returns only the next step.
func Totals(in Input, resize func(*berthv1.Group, *berthv1.Alloc) error) map[string]*berthv1.RolloutTotals {
	r, totals := newReconciler(in), map[string]*berthv1.RolloutTotals{}
	for _, spec := range in.Job.GetGroups() {
		c := r.countChanges(r.groups[spec.GetName()], func(a *berthv1.Alloc) error { return resize(spec, a) })
		totals[spec.GetName()] = &berthv1.RolloutTotals{
			Added: uint32(c.added), Replaced: uint32(c.replaced), Updated: uint32(c.updated + c.resized), Removed: uint32(c.removed),
		}
	}
	return totals
}

// changeCounts counts the instances of a group by how they reach the job's version.
type changeCounts struct {
	added, updated, resized, replaced, removed int
	// live lists the changes that resized instances apply, and obstacle is why others cannot.
	live     []string
	obstacle string
}

// countChanges classifies a group's instances. resize resizes an allocation on its node, or
// returns why the new size does not fit.
func (r *reconciler) countChanges(g *group, resize func(*berthv1.Alloc) error) changeCounts {
	c := changeCounts{added: r.size(g)}
	seen := make([]bool, c.added)
	for _, a := range g.live {
		position, ok := r.position(g, a)
		switch {
		case a.GetCanary(), !ok && r.perNode():
			continue
		case !ok || seen[position]:
			c.removed++
			continue
		}
		seen[position] = true
		c.added--
		switch r.updateOf(g, a) {
		case inPlace:
			c.updated++
		case resized:
			if err := resize(a); err == nil {
				c.resized++
				if changes := r.step(g, a).changes; len(changes) > 0 {
					c.live = changes
				}
				break
			} else if p := (*problem.Error)(nil); errors.As(err, &p) {
				c.obstacle = p.Reason
			}
			c.replaced++
		case replaced:
			if r.step(g, a).update == resized {
				c.obstacle = cmp.Or(r.resizeObstacle(g, a), "the node does not fit the new version")
			}
			c.obstacle = cmp.Or(c.obstacle, r.step(g, a).obstacle)
			c.replaced++
		case upToDate:
		}
	}
	c.added -= r.countFinished(g, seen)
	return c
}

// countFinished counts the instances that have exited and do not run again. seen marks the indexes
// that are already counted.
func (r *reconciler) countFinished(g *group, seen []bool) (n int) {
	if r.perNode() {
		return 0
	}
	indexes := indexSet{taken: seen}
	for _, a := range slices.Backward(g.exited) { // the newest allocation at each index takes precedence
		if r.outdated(g, a) || !indexes.take(a.GetIndex()) {
			continue
		}
		if a.GetStatus() == berthv1.Alloc_complete && r.Job.GroupCompletes(g.spec) && !a.TimedOut() || a.GetStatus() == berthv1.Alloc_failed && !Retries(r.Job, a, r.Now) {
			n++
		}
	}
	return n
}
