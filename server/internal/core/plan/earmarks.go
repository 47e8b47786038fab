package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// The instances of a failed node are replaced at different times: a stateless service immediately, a
// VM after its fence, and a batch job when the node is given up. So that the quickest do not take the
// capacity of the more important, the loop earmarks a place for each successor as soon as the node is
// down, in the order of restarter.inRestartOrder. Earmarks are not replicated.

// maxEarmarks limits the allocations that one outage earmarks capacity for, and so the loop's pause.
const maxEarmarks = 10_000

// earmark is the place of a successor that has not been proposed yet. next is in the fleet, and can be
// preempted like an allocation.
type earmark struct {
	previous string
	next     *berthv1.Alloc
	expires  time.Time
}

// earmarkRestarts earmarks capacity for the allocations and the earmarks of nodes that have gone silent.
func (l *Loop) earmarkRestarts(nodes []string, now time.Time) {
	var allocs []*berthv1.Alloc
	for _, node := range slices.Compact(slices.Sorted(slices.Values(nodes))) {
		if n := l.nodes[node]; n == nil || !volumerules.Silent(n) || now.Sub(n.GetStatusTime().AsTime()) > simulator.MaxWait {
			continue
		}
		allocs = slices.AppendSeq(allocs, l.view.AllocsByNode(node))
		for _, a := range slices.Clone(l.occupancy.earmarks[node]) {
			j := l.jobs[jobOfAlloc(a)]
			allocs = append(allocs, l.view.Alloc(j.earmarks[instanceOf(nil, a)].previous))
			l.releaseEarmark(j, instanceOf(nil, a))
		}
	}
	if allocs = slices.DeleteFunc(allocs, func(a *berthv1.Alloc) bool { return a == nil || !simulator.Active(a) }); len(allocs) == 0 {
		return
	}
	r, left := newRestarter(newOverlay(l.view, l.nodes), l.fleet, now), maxEarmarks
	for _, d := range r.inRestartOrder(allocs) {
		j := l.jobs[keyOf(d.spec)]
		if j == nil || left == 0 || IsExternal(d.spec) || l.recovery.failures[j.key].covers(d.spec) {
			continue
		}
		d.allocs = d.allocs[:min(left, len(d.allocs))]
		left -= len(d.allocs)
		l.recovery.attribute(suspect{job: j}, func() { l.earmarkJob(j, r, d) })
	}
}

func (l *Loop) earmarkJob(j *job, r *restarter, d *displaced) {
	for _, a := range d.allocs {
		l.releaseEarmark(j, instanceOf(nil, a))
	}
	requests, _ := r.successors(d)
	for _, q := range requests {
		var placed []simulator.Instance
		l.withoutHead(func() { placed = q.Earmark(l.fleet) })
		for _, i := range placed {
			if j.earmarks == nil {
				j.earmarks = map[instanceKey]earmark{}
			}
			i.Next.Status = berthv1.Alloc_pending
			j.earmarks[instanceOf(nil, i.Next)] = earmark{previous: i.Previous.GetId(), next: i.Next, expires: r.now.Add(simulator.MaxWait + time.Minute)}
			l.occupancy.changeEarmark(nil, i.Next)
			r.state.change(nil, i.Next)
			l.head.noteTaken(i.Next.GetNodeId())
		}
	}
	l.schedule(j, r.now, berthv1.Evaluation_node_changed)
}

// withoutHead calls fn with the head job's hold released. Work that was running goes ahead of work that waits.
func (l *Loop) withoutHead(fn func()) {
	if l.head == nil {
		fn()
		return
	}
	l.head.hold.Suspend(fn)
}

// releaseEarmark offers an instance's earmarked capacity to other jobs, if it has any.
func (l *Loop) releaseEarmark(j *job, key instanceKey) {
	e, ok := j.earmarks[key]
	if !ok {
		return
	}
	l.fleet.ChangeAlloc(e.next, nil)
	l.deleteEarmark(j, key)
	l.markNodeFreed(e.next.GetNodeId())
	l.markQuotaFreed(j.key.namespace)
	l.testsLeft = true
}

func (l *Loop) deleteEarmark(j *job, key instanceKey) {
	l.occupancy.changeEarmark(j.earmarks[key].next, nil)
	delete(j.earmarks, key)
}

// followEarmarks releases the earmarks that a job no longer needs, and steers its asks to the others.
func (l *Loop) followEarmarks(j *job, spec *berthv1.Job, result *reconcile.Result, now time.Time) {
	if len(j.earmarks) == 0 {
		return
	}
	for key, e := range j.earmarks {
		previous, g := l.view.Alloc(e.previous), spec.GroupNamed(key.group)
		needed := previous != nil && volumerules.Silent(l.nodes[previous.GetNodeId()]) && !spec.GetStopped() && spec.GetStatus() != berthv1.Job_dead &&
			spec.GetVersion() == e.next.GetJobVersion() && int(key.index) < scheduler.GroupSize(spec, g)
		switch {
		case !needed || !now.Before(e.expires):
			l.releaseEarmark(j, key)
		case result.Wake.IsZero() || e.expires.Before(result.Wake):
			result.Wake = e.expires
		}
	}
	for i := range result.Asks {
		ask := &result.Asks[i]
		switch e, ok := j.earmarks[instanceOfAsk(ask)]; {
		case !ok || ask.Canary:
		case ask.Attempt > 0 || len(l.capsOf(j)) > 0: // a gang is placed as a whole, and caps are checked for each instance
			l.releaseEarmark(j, instanceOfAsk(ask))
		default:
			ask.Preferred = e.next.GetNodeId()
		}
	}
}

func (j *job) hasEarmark(ask *reconcile.Ask) bool {
	_, ok := j.earmarks[instanceOfAsk(ask)]
	return ok
}

// placeEarmarked places an instance in its earmarked capacity. The earmark stays if that is not possible yet.
func (l *Loop) placeEarmarked(j *job, key instanceKey, ask *scheduler.Ask) (placements []scheduler.Placement) {
	next := j.earmarks[key].next
	l.fleet.ChangeAlloc(next, nil)
	l.withoutHead(func() { placements, _ = scheduler.Place(l.fleet, []*scheduler.Ask{ask}) })
	if len(placements) == 0 {
		l.fleet.ChangeAlloc(nil, next)
		return nil
	}
	l.deleteEarmark(j, key)
	l.head.noteTaken(next.GetNodeId())
	return placements
}

// preemptEarmarks releases the earmarks among the victims of a claim, which then gets their capacity.
func (l *Loop) preemptEarmarks(ways []scheduler.Way, now time.Time) {
	for _, way := range ways {
		for _, v := range way.Victims {
			if a := v.Alloc; isSimulated(a) {
				j := l.jobs[jobOfAlloc(a)]
				l.releaseEarmark(j, instanceOf(nil, a))
				l.schedule(j, now, berthv1.Evaluation_alloc_changed)
				l.wakeClaimants(way.NodeID, now)
			}
		}
	}
}

// changeEarmark adds or removes an earmark among the holders of its node.
func (c *occupancy) changeEarmark(before, after *berthv1.Alloc) {
	node := cmp.Or(before, after).GetNodeId()
	replaceIn(c.earmarks, node, before, after)
	c.invalidate(node)
}

// noteTaken records that held capacity on a node may have been used. h may be nil.
func (h *head) noteTaken(node string) {
	if h.covers(node) {
		h.stale = true
	}
}
