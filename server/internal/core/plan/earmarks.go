package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// earmark is the place of a successor that has not been proposed yet. See restart_plan.go.
type earmark struct {
	plan *restartPlan
	// previous is the ID of the allocation that is succeeded. lost is set if that is on a failed node, and
	// not if it makes room or stops with its gang.
	previous string
	lost     bool
	// next is in the fleet and can be preempted like an allocation, unless it waits for a vacancy.
	next    *berthv1.Alloc
	vacancy *vacancy
	// due is when the instance may preempt.
	due time.Time
}

func (j *job) earmarkOf(ask *reconcile.Ask) *earmark {
	if len(j.earmarks) == 0 || ask.Canary || ask.Replaces || ask.Incoming {
		return nil
	}
	return j.earmarks[instanceOfAsk(ask)]
}

// holdEarmark adds an earmark to the fleet.
func (l *Loop) holdEarmark(e *earmark) {
	e.vacancy = nil
	l.fleet.ChangeAlloc(nil, e.next)
	l.occupancy.changeEarmark(nil, e.next)
}

// releaseEarmark offers the capacity of an earmark, which may be nil, to other jobs.
func (l *Loop) releaseEarmark(e *earmark) {
	if e == nil {
		return
	}
	if l.testsLeft = true; e.vacancy != nil {
		e.vacancy.earmarks = slices.DeleteFunc(e.vacancy.earmarks, func(o *earmark) bool { return o == e })
		preempts := func(x simulator.Exit) bool { return jobOfAlloc(x.By) == jobOfAlloc(e.next) }
		e.plan.stale = e.plan.stale || slices.ContainsFunc(e.vacancy.exits, preempts) // its victims may no longer be needed
	} else {
		l.fleet.ChangeAlloc(e.next, nil)
		l.markNodeFreed(e.next.GetNodeId())
	}
	l.markQuotaFreed(e.next.GetNamespace())
	l.deleteEarmark(e)
}

func (l *Loop) deleteEarmark(e *earmark) {
	l.occupancy.changeEarmark(e.next, nil)
	delete(l.jobs[jobOfAlloc(e.next)].earmarks, instanceOf(nil, e.next))
}

// earmarkAt returns the earmark of an allocation's instance, or nil.
func (l *Loop) earmarkAt(a *berthv1.Alloc) *earmark {
	if j := l.jobs[jobOfAlloc(a)]; j != nil {
		return j.earmarks[instanceOf(nil, a)]
	}
	return nil
}

// followEarmarks releases the earmarks that a job no longer needs, and steers its asks to the others.
// It reports whether it has released earmarks for the asks to take.
func (l *Loop) followEarmarks(j *job, spec *berthv1.Job, result *reconcile.Result, now time.Time) (released bool) {
	if len(j.earmarks) == 0 {
		return false
	}
	waits := false
	for _, e := range j.earmarks {
		if !l.needsEarmark(spec, e) || !now.Before(e.plan.expires) {
			e.plan.stale = true
			l.releaseEarmark(e)
			continue
		}
		if waits = waits || e.vacancy != nil; result.Wake.IsZero() || e.plan.expires.Before(result.Wake) {
			result.Wake = e.plan.expires
		}
	}
	for i := range result.Asks {
		ask := &result.Asks[i]
		switch e := j.earmarkOf(ask); {
		case e == nil:
		case ask.Attempt == 0 && len(l.capsOf(j)) == 0:
			ask.Preferred = e.next.GetNodeId()
		case !waits: // a gang is placed as a whole, and caps are checked for each instance
			l.releaseEarmark(e)
			released = true
		}
	}
	return released
}

// vacantEarmark returns an earmark of the asks that waits for a vacancy, or nil.
func (j *job) vacantEarmark(sets []*askSet) *earmark {
	for _, set := range sets {
		for i := 0; i < len(set.asks) && len(j.earmarks) > 0; i++ {
			if e := j.earmarkOf(&set.asks[i]); e != nil && e.vacancy != nil {
				return e
			}
		}
	}
	return nil
}

func (l *Loop) needsEarmark(spec *berthv1.Job, e *earmark) bool {
	previous := l.view.Alloc(e.previous)
	return previous != nil && previous.GetNextAlloc() == "" && (!e.lost || l.nodes[previous.GetNodeId()].Silent()) &&
		spec.GetVersion() == e.next.GetJobVersion() && !spec.GetStopped() && spec.GetStatus() != berthv1.Job_dead &&
		int(e.next.GetIndex()) < scheduler.GroupSize(spec, spec.GroupNamed(e.next.GetGroup()))
}

// placeEarmarked places an instance in its earmarked capacity. The earmark stays if that is not possible yet.
func (l *Loop) placeEarmarked(e *earmark, ask *scheduler.Ask) (placements []scheduler.Placement) {
	l.fleet.ChangeAlloc(e.next, nil)
	l.withoutHead(func() { placements, _ = scheduler.Place(l.fleet, []*scheduler.Ask{ask}) })
	if len(placements) == 0 {
		l.fleet.ChangeAlloc(nil, e.next)
		return nil
	}
	l.deleteEarmark(e)
	l.head.noteTaken(e.next.GetNodeId())
	return placements
}

// preemptEarmarks releases the earmarks among the victims of a claim, which then gets their capacity.
func (l *Loop) preemptEarmarks(ways []scheduler.Way, now time.Time) {
	for _, way := range ways {
		for _, v := range way.Victims {
			if isSimulated(v.Alloc) {
				l.releaseEarmark(l.earmarkAt(v.Alloc))
				l.schedule(l.jobs[jobOfAlloc(v.Alloc)], now, berthv1.Evaluation_alloc_changed)
				l.wakeClaimants(way.NodeID, now)
			}
		}
	}
}

// copyEarmarks copies the earmarked capacity to a dry run's fleet, except that of its own asks. j may be nil.
func (l *Loop) copyEarmarks(d *dryRun, j *job, sets []*askSet) {
	own := map[*berthv1.Alloc]bool{}
	for _, set := range sets {
		for i := 0; j != nil && i < len(set.asks); i++ {
			if e := j.earmarkOf(&set.asks[i]); e != nil {
				own[e.next] = true
			}
		}
	}
	for _, earmarks := range l.occupancy.earmarks {
		for _, a := range earmarks {
			if !own[a] {
				d.fleet.ChangeAlloc(nil, a)
				d.occupancy.changeEarmark(nil, a)
			}
		}
	}
	for _, p := range l.occupancy.plans {
		for _, v := range p.vacancies {
			v.hold.CopyTo(d.fleet)
		}
	}
}

// changeEarmark adds or removes an earmark among the holders of its node.
func (c *occupancy) changeEarmark(before, after *berthv1.Alloc) {
	node := cmp.Or(before, after).GetNodeId()
	replaceIn(c.earmarks, node, before, after)
	c.invalidate(node)
}

// withoutHead calls fn with the head job's hold released. Work that was running goes ahead of work that waits.
func (l *Loop) withoutHead(fn func()) {
	if l.head == nil {
		fn()
		return
	}
	l.head.hold.Suspend(fn)
}

// noteTaken records that held capacity on a node may have been used. h may be nil.
func (h *head) noteTaken(node string) {
	if h.covers(node) {
		h.stale = true
	}
}
