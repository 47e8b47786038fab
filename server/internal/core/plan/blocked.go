package plan

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
)

// order returns the current order of the queue. It caches shares, so it is valid only until the
// fleet changes.
func (l *Loop) order() (o queue.Order) {
	o.Policy = l.policy()
	if len(l.quotas.borrowers) > 0 {
		o.Borrows = func(j *queue.Job) bool { return l.borrows(j.Namespace, j.Waiters[0].Asks) }
	}
	return o
}

func (l *Loop) borrows(namespace string, asks []*scheduler.Ask) bool {
	return l.quotas.borrowers[namespace] && len(asks) > 0 && l.fleet.Borrows(asks)
}

// rank returns the queue position of a job that wants to place asks. A job that is not queued yet
// ranks behind the queued jobs that are otherwise equal.
func (l *Loop) rank(j *job, asks []*scheduler.Ask) queuepolicy.Job {
	rank := queuepolicy.Job{Namespace: j.key.namespace, User: l.userOf(j), Priority: j.priority, Seq: j.seq, MaxRunTime: j.maxRunTime}
	if rank.Borrows = l.borrows(j.key.namespace, asks); j.seq == 0 {
		rank.Seq = math.MaxUint64
	}
	return rank
}

func (k jobKey) inQueue() queue.Key { return queue.Key{Namespace: k.namespace, Name: k.name} }

// jobOf returns the loop's state for a queued job.
func (l *Loop) jobOf(j *queue.Job) *job { return l.jobs[jobKey{j.Namespace, j.Name}] }

// wait adds asks that did not fit to the queue. If there are several sets, they form one gang.
// served counts, for each set, the instances for which preemption has found capacity.
func (l *Loop) wait(j *job, sets []*askSet, served map[*askSet]int) {
	for _, w := range l.enqueueAsks(j, sets, served) {
		// A later waiter may have failed only because of its rank, so its failure is not recorded
		// for the class.
		if w.FailedAt = l.tick; w.Class.Oldest() == w {
			w.Class.FailedAt = l.tick
			w.Class.SetOverQuota(slices.ContainsFunc(sets, func(u *askSet) bool { return u.overQuota }))
			w.Class.Capped = false
		}
		w.Class.Capped = w.Class.Capped || sets[0].capped
	}
}

// enqueueAsks adds asks to the queue without recording a failure.
func (l *Loop) enqueueAsks(j *job, sets []*askSet, served map[*askSet]int) (waiters []*queue.Waiter) {
	spec := j.work.spec
	if j.seq == 0 {
		l.lastSeq++
		j.seq, j.queueTime = l.lastSeq, j.work.now
	}
	inert := l.paused || j.deferred || slices.ContainsFunc(sets, func(u *askSet) bool { return u.compileErr != nil || u.unaddressed })
	var asks []*scheduler.Ask
	var need scheduler.Use
	if !inert {
		asks, need = minimalAsks(sets)
	}
	for _, set := range sets {
		w, shape := &queue.Waiter{Asks: asks, Left: set.remaining}, queue.Shape{}
		if !inert {
			shape = queue.Shape{Group: set.group, Instance: set.group.LeastUse(), Unit: need, Replaces: set.replaces}
			shape.Preempts = served[set] < set.remaining && !set.provisional && !set.group.BestEffort() && l.preempts(spec)
			shape.Private = len(sets) > 1 || served[set] > 0 || dependsOnJob(spec, set)
			shape.ID = fmt.Sprint(need, j.maxRunTime, shape.Preempts, " ", shapeID(set, shape.Private))
			l.addUserNeed(&shape, j, sets)
		}
		if set.asks[0].Node != "" {
			w.Nodes = map[string]bool{}
			for _, a := range set.asks {
				w.Nodes[a.Node] = true
			}
		}
		l.blocked.Add(queue.Job{Key: j.key.inQueue(), User: l.userOf(j), Priority: j.priority, Seq: j.seq, MaxRunTime: j.maxRunTime}, shape, w)
		waiters = append(waiters, w)
	}
	return waiters
}

// minimalAsks returns the asks that must fit for a job to start, and their minimum usage: a whole
// gang, or else one instance.
func minimalAsks(sets []*askSet) (asks []*scheduler.Ask, need scheduler.Use) {
	for _, set := range sets {
		n := 1
		if set.group.Gang {
			n = set.remaining
		}
		asks = append(asks, set.ask(n, true))
		perInstance := set.group.LeastUse()
		for range n {
			need.Add(perInstance)
		}
	}
	return asks, need
}

// shapeID returns a key that is equal for asks with the same node requirements. A private key is
// not shared with other jobs or groups.
func shapeID(set *askSet, private bool) string {
	g := set.group
	id := fmt.Sprint(g.Priority, g.Gang, set.replaces, " ", g.Shape())
	if private {
		id += fmt.Sprint(g.Key)
	}
	return id
}

// dependsOnJob reports whether the nodes that fit a set of asks depend on the job's identity or on
// its other instances.
func dependsOnJob(spec *berthv1.Job, set *askSet) bool {
	first := &set.asks[0]
	if first.Node != "" || first.Job != nil || first.Incoming || set.replaces || set.provisional || spec.GetReservation() != "" || len(first.Group.GetVolumes()) > 0 {
		return true
	}
	return slices.ContainsFunc(slices.Concat(spec.GetConstraints(), first.Group.GetConstraints()), func(c *berthv1.Constraint) bool {
		switch c.GetOperator() {
		case "distinct_hosts", "distinct_property", "same_property", "apart_from":
			return true
		}
		return false
	})
}

// feasible reports whether a class would fit if the fleet were empty and no quota were in use.
func (l *Loop) feasible(c *queue.Class) bool {
	if c.FeasibleAt != l.epoch {
		c.Feasible, c.FeasibleAt = false, l.epoch
		if c.Group != nil {
			w := c.Oldest()
			l.recovery.attribute(suspect{job: l.jobOf(w.Job)}, func() { c.Feasible = l.fleet.CanEverFit(w.Asks) })
		}
	}
	return c.Feasible
}

// keepsWaiting reports whether a queued job must leave its asks in the queue during this
// evaluation. A large batch job is evaluated whenever one of its allocations exits. If it placed
// its next instance at that point, it would keep the freed capacity regardless of its rank.
func (l *Loop) keepsWaiting(j *job, asks []*askSet) bool {
	queued := l.blocked.Get(j.key.inQueue())
	if queued == nil || l.hasTurn(j) || len(asks) != len(queued.Waiters) {
		return false
	}
	for i, w := range queued.Waiters {
		if c := w.Class; c.Group == nil || c.Private || asks[i].replaces || w.Left != asks[i].remaining || w.Asks[0].Group.Key.Group != asks[i].name() {
			return false
		}
	}
	return true
}

// yield returns a job's asks to the queue although they may fit, so that the jobs ahead of it go
// first. If there are several sets, they form one gang.
func (l *Loop) yield(j *job, sets ...*askSet) {
	for _, set := range sets {
		j.work.markUnplaced(set, nil)
	}
	if j.work.silent = true; j.blockedEval == nil {
		j.explained = time.Time{} // there is no explanation to keep
	}
	l.enqueueAsks(j, sets, nil)
	l.yielded[j] = struct{}{}
}

// leaveQueue removes a deleted job from the queue, and releases the capacity and quota held for
// it.
func (l *Loop) leaveQueue(j *job) {
	if j.work != nil {
		j.work.drop()
	}
	l.blocked.Remove(j.key.inQueue())
	delete(l.yielded, j)
	delete(l.awaited, j)
	j.ageClaims()
	l.releaseClaims(j)
	for _, e := range j.earmarks {
		l.releaseEarmark(e)
	}
	if l.head != nil && l.head.job == j {
		l.releaseHead()
	}
	if j.holdsQuota {
		l.markQuotaFreed(j.key.namespace)
	}
}
