package plan

import (
	"fmt"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// budgetRetry is how often a planned eviction is tried while a disruption budget forbids it.
const budgetRetry = 5 * time.Second

// vacancy is the capacity on one node that a restartPlan gets from allocations that exit. They keep
// running until an instance that needs their capacity may preempt.
type vacancy struct {
	exits    []simulator.Exit
	earmarks []*earmark
	hold     *scheduler.Hold
}

func (v *vacancy) holdIn(f *scheduler.Fleet, now time.Time) {
	var planned, leaving []*berthv1.Alloc
	for _, e := range v.earmarks {
		planned = append(planned, e.next)
	}
	for _, x := range v.exits {
		leaving = append(leaving, x.Alloc)
	}
	v.hold = f.HoldFor(planned, leaving, now)
}

// fillVacancy adds a vacancy's earmarks to the fleet if its allocations have exited, and reports whether they have.
func (l *Loop) fillVacancy(v *vacancy, now time.Time) bool {
	if v.hold.Waiting() > 0 {
		return false
	}
	v.hold.Release()
	for _, e := range v.earmarks {
		e.plan.begun = true
		l.holdEarmark(e)
		l.retry(l.jobs[jobOfAlloc(e.next)], now)
	}
	return true
}

// quotaForRestarts returns the hold for a namespace's lost instances that wait for vacancies, which the ledger does not count
// yet, and whether it blocks a job's asks. The hold is zero if there are none, or if the job has a higher priority.
func (l *Loop) quotaForRestarts(j *job, sets []*askSet) (h quotaHold, blocks bool) {
	var held scheduler.Use
	for _, p := range l.occupancy.plans {
		for _, v := range p.vacancies {
			for _, e := range v.earmarks {
				if owner := l.jobs[jobOfAlloc(e.next)]; e.lost && e.next.GetNamespace() == j.key.namespace && owner.priority >= j.priority {
					held.Add(scheduler.UseOf(e.next.GetAssignment()))
					h.job = owner
				}
			}
		}
	}
	if h.job == nil {
		return h, false
	}
	_, need := minimalAsks(sets)
	h.QuotaHold = &queuepolicy.QuotaHold{Job: queuepolicy.Job{Priority: h.job.priority}, IsHead: true} // so that each instance is checked
	held.Add(need)
	return h, l.fleet.Quotas().OverUse(j.key.namespace, &held) != ""
}

// preemptAsPlanned handles asks whose earmarks wait for vacancies, and evicts the planned victims if evict is set.
// Like preempt, it returns the instances that are served, or nil if there are no such asks.
func (l *Loop) preemptAsPlanned(j *job, b *batch, sets []*askSet, evict bool) map[*askSet]int {
	if j.vacantEarmark(sets) == nil {
		return nil
	}
	w, served := j.work, map[*askSet]int{}
	for _, set := range sets {
		served[set] = set.remaining
		w.preempting += set.remaining
	}
	// Each vacancy of the job is emptied, because the instances of an ordered group are asked for one at a time.
	for _, e := range j.earmarks {
		switch {
		case e.vacancy == nil || !evict || !l.preempts(w.spec):
		case w.now.Before(e.due):
			l.schedule(j, e.due, berthv1.Evaluation_timer)
		default:
			for _, x := range e.vacancy.exits {
				l.evictAsPlanned(j, b, w.outcomes[sets[0].name()], e.plan, x)
			}
		}
	}
	return served
}

// evictAsPlanned evicts a victim, unless it has left or may no longer be preempted.
func (l *Loop) evictAsPlanned(j *job, b *batch, outcome *berthv1.GroupOutcome, p *restartPlan, x simulator.Exit) {
	a := l.view.Alloc(x.Alloc.GetId())
	if x.By == nil || a == nil || !a.Wanted() || a.Terminal() || l.occupancy.stopping[a.GetId()] {
		return
	}
	victim, by := l.occupancy.holder(a), l.view.Job(x.By.GetNamespace(), x.By.GetJob())
	outranked, name := victim.Priority < by.GetPriority(), x.By.GetNamespace()+"/"+x.By.GetJob()+"/"+x.By.GetGroup()
	switch {
	case p.stale:
	case victim.Fixed || !outranked && !l.hasBorrowed(a.GetNamespace()):
		p.stale, p.nodes, l.testsLeft = true, nil, true // the instances preempt like any others
	case victim.Bounded && victim.Up && l.occupancy.budget(scheduler.GroupKey{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup()}) < 1:
		l.schedule(j, j.work.now.Add(budgetRetry), berthv1.Evaluation_timer)
	default:
		reason := fmt.Sprintf(reasonPreempted, name, by.GetPriority())
		if !outranked {
			reason = fmt.Sprintf(reasonReclaimed, name)
		}
		p.begun = true
		b.evictVictim(j, outcome, victim, name, reason)
		l.noteEvicted([]scheduler.Holder{victim})
	}
}

// awaitVacancy queues the job's next asks if they must wait for their planned place, and reports whether it did.
func (l *Loop) awaitVacancy(j *job, b *batch) bool {
	w := j.work
	sets := w.asks[:1]
	if w.spec.GetGang() {
		sets = w.asks
	}
	if e := j.vacantEarmark(sets); e == nil || !e.plan.begun || sets[0].compileErr != nil || l.paused {
		return false
	}
	for _, set := range sets {
		w.markUnplaced(set, &berthv1.Explanation{Remedies: []string{"capacity is set aside for it, and is free once other allocations have exited"}})
	}
	l.wait(j, sets, l.preemptAsPlanned(j, b, sets, !sets[0].provisional))
	w.asks = w.asks[len(sets):]
	return true
}
