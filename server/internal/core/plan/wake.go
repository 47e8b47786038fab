package plan

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/slurm"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
)

// A blocked job is evaluated again only after a change that may let it fit:
//
//   - Capacity was freed on a node, or the node changed. The node is offered to the first job in the
//     queue that passes a test of that node alone.
//   - Quota was freed or raised. The quota is offered to the namespace's first job that now fits.
//   - A user's usage dropped. The first job that the user's caps now allow is woken (forUser).
//   - One of the job's own allocations changed (applyAllocChange), or one in its placement
//     group (wakePlacementGroups).
//   - An allocation that the job waits for has exited (wakeClaimants, maintainHead).
//   - The scheduler's configuration, or the limits of the job's namespace or node pool, changed.
//
// A node or quota stays dirty until every job that passes the test has been evaluated since the
// change, so no job is left waiting for capacity that is free.

// change records a change to a node or quota that may let a blocked job fit.
type change struct {
	since uint64 // Loop.tick of the newest change
	// offeredTo is the job that was woken for the change.
	offeredTo *job
	// evaluations is the value of offeredTo.evaluations when the job was woken.
	evaluations uint64
}

// markNodeFreed records that a node may have more capacity available than before.
func (l *Loop) markNodeFreed(node string) { l.markDirty(l.dirtyNodes, node) }

func (l *Loop) markDirty(dirty map[string]*change, key string) {
	l.tick++
	if dirty[key] == nil {
		dirty[key] = &change{}
	}
	dirty[key].since = l.tick
}

// finishEvaluation records the end of an evaluation. Capacity that was offered to the job can then
// be offered to the next one.
func (l *Loop) finishEvaluation(j *job) {
	j.evaluations++
	delete(l.awaited, j)
	l.testsLeft = l.testsLeft || len(l.dirtyNodes)+len(l.dirtyQuotas)+len(l.caps.dirty)+len(l.yielded) > 0
}

// maxTests limits the fit tests in one pass of the loop.
const maxTests = 4096

// wake offers the dirty nodes and quotas to the queue.
func (l *Loop) wake(now time.Time) {
	l.testsLeft = false
	if l.blocked.Len() == 0 {
		clear(l.dirtyNodes)
		clear(l.dirtyQuotas)
		clear(l.caps.dirty)
	}
	if len(l.dirtyNodes)+len(l.dirtyQuotas)+len(l.caps.dirty)+len(l.yielded) == 0 {
		l.awaitUntil = time.Time{}
		return
	}
	if l.mustWait(now) {
		return
	}
	m := &matcher{l: l, now: now, trial: l.occupancy.trial(l.fleet), quotas: map[string]*quotaTest{}}
	defer m.countTests()
	if m.offerFirst() {
		return
	}
	m.countTests()
	for _, s := range m.sources() {
		m.offerAll(s)
	}
	if len(l.dirtyNodes)+len(l.dirtyQuotas) == 0 {
		// A job that yielded may have skipped nodes that no other job wanted.
		for j := range l.yielded {
			l.retry(j, now)
		}
		clear(l.yielded)
	}
}

// retry schedules an evaluation that tries to place a job's blocked asks.
func (l *Loop) retry(j *job, now time.Time) {
	j.retry = true
	l.schedule(j, now, berthv1.Evaluation_capacity_freed)
}

// matcher finds the jobs for one pass over the dirty nodes and quotas.
type matcher struct {
	l      *Loop
	now    time.Time
	trial  *scheduler.Trial
	quotas map[string]*quotaTest // by namespace
	tests  int
}

// countTests adds the tests so far to the statistics, and starts a new budget.
func (m *matcher) countTests() {
	m.l.stats.tests.Add(uint64(m.tests))
	m.tests = 0
}

// source is one kind of change, with the search for the first waiter that may use it.
type source struct {
	dirty map[string]*change
	find  func(key string, since uint64) *queue.Waiter
}

func (m *matcher) sources() []source {
	return []source{{m.l.dirtyQuotas, m.forQuota}, {m.l.caps.dirty, m.forUser}, {m.l.dirtyNodes, m.forNode}}
}

// onOffer reports whether the job that was woken for a change has not been evaluated yet.
func (l *Loop) onOffer(c *change) bool {
	j := c.offeredTo
	return j != nil && j.evaluations == c.evaluations && l.jobs[j.key] == j
}

// offerAll wakes a job for each change of a source.
func (m *matcher) offerAll(s source) {
	for _, key := range slices.Sorted(maps.Keys(s.dirty)) {
		c := s.dirty[key]
		if m.l.onOffer(c) {
			continue
		}
		if c.offeredTo = nil; m.tests >= maxTests {
			m.l.testsLeft = true
			return
		}
		if w := s.find(key, c.since); w != nil {
			m.offer(c, w)
		} else {
			delete(s.dirty, key)
		}
	}
}

func (m *matcher) offer(c *change, w *queue.Waiter) {
	l, j := m.l, m.l.jobOf(w.Job)
	c.offeredTo, c.evaluations = j, j.evaluations
	l.blocked.Offer(w)
	l.wakeInOrder(j)
	l.schedule(j, l.debounceTime(j, m.now), berthv1.Evaluation_capacity_freed)
}

// wakeInOrder orders a job ahead of new jobs, and jobs woken later, that have the same priority.
func (l *Loop) wakeInOrder(j *job) {
	if j.wakeOrder == 0 {
		l.lastWake++
		j.wakeOrder = l.lastWake
	}
}

// forNode returns the first waiter that may fit on a node and has not failed since the node
// changed.
func (m *matcher) forNode(node string, since uint64) *queue.Waiter {
	l, order := m.l, m.l.order()
	bounds := nodeBounds{l: l, node: node}
	var overQuota []*queue.Class
	defer func() { // deferred, because SetOverQuota modifies the list that the search iterates over
		for _, c := range overQuota {
			c.SetOverQuota(true) // forQuota wakes it
		}
	}()
	pick := func(c *queue.Class) *queue.Waiter {
		if c.FailedAt >= since || !c.Replaces && !queue.Covers(bounds.get(c), &c.Instance) || l.capped(c) {
			return nil
		}
		w := c.Untried(since, node)
		if w == nil || c.OverQuota() && !m.quotaAllows(w) || !m.fits(order, w, node) {
			return nil
		}
		if !c.OverQuota() && !m.quotaAllows(w) {
			overQuota = append(overQuota, c)
			return nil
		}
		return w
	}
	search := queue.Search{Available: bounds.below, QuotaRefuses: l.quotaRefuses, Pick: pick}
	w := l.blocked.First(order, search)
	if w != nil && w.Left > 1 && !w.Class.Group.Gang {
		// The job could take all the free capacity, so check whether others can use it too.
		l.findRivals(&l.jobOf(w.Job).rivals, order, queuepolicy.Job{Namespace: w.Job.Namespace, User: w.Job.User, Priority: w.Job.Priority}, search)
	}
	return w
}

// fits reports whether an instance of w may fit on a node, with the holds that its job may use.
func (m *matcher) fits(order queue.Order, w *queue.Waiter, node string) (fits bool) {
	l, c := m.l, w.Class
	m.tests++
	priority := uint32(0)
	if c.Preempts {
		priority = w.Job.Priority
	}
	j := l.jobOf(w.Job)
	access := holdAccess{job: j, rank: l.rank(j, w.Asks), policy: order.Policy, now: m.now, backfill: true}
	l.recovery.attribute(suspect{job: j}, func() {
		suspend(l.openHoldsOn(node, access), func() { fits = m.trial.Could(c.Group, node, priority, c.Replaces) })
	})
	return fits
}

// forQuota returns the first waiter that the namespace's quota blocked and now allows, or that may
// reclaim borrowed quota.
func (m *matcher) forQuota(namespace string, since uint64) *queue.Waiter {
	l := m.l
	return l.blocked.First(l.order(), queue.Search{Namespace: namespace, QuotaRefuses: l.quotaRefuses, Pick: func(c *queue.Class) *queue.Waiter {
		if !c.OverQuota() && !(c.Preempts && c.FailedAt < l.quotas.reclaimAt && l.feasible(c) && !l.borrows(namespace, c.Oldest().Asks)) {
			return nil
		}
		if w := c.Untried(since, ""); w != nil && !l.capped(c) && m.quotaAllows(w) {
			return w
		}
		return nil
	}})
}

// nodeBounds computes upper bounds of the capacity that a job can get on a node. Comparing with
// them is much cheaper than a fit test, which matters when every waiting job has its own size.
type nodeBounds struct {
	l    *Loop
	node string
	// last caches the bound for jobs that preempt below priority. One entry is enough, because a
	// search visits priorities in order.
	last     *scheduler.Use
	priority uint32
	plain    *scheduler.Use // the bound for jobs that do not preempt
}

func (b *nodeBounds) get(c *queue.Class) *scheduler.Use {
	if !c.Preempts {
		if b.plain == nil {
			b.plain = b.compute(0)
		}
		return b.plain
	}
	return b.below(c.Group.Priority)
}

func (b *nodeBounds) below(priority uint32) *scheduler.Use {
	if b.last == nil || b.priority != priority {
		b.last, b.priority = b.compute(priority), priority
	}
	return b.last
}

func (b *nodeBounds) compute(priority uint32) *scheduler.Use {
	l := b.l
	var free scheduler.Use
	suspend(l.holdsOn(b.node), func() { free = l.fleet.Free(b.node) })
	for _, h := range l.occupancy.on(b.node) {
		if h.Ending || h.Priority < priority || priority > 0 && l.quotas.borrowers[h.Alloc.GetNamespace()] {
			free.Add(scheduler.UseOf(h.Alloc.GetAssignment()))
		}
	}
	// The needs of waiting jobs are in the units of quotas, which count overcommitted memory too.
	if ratio := fleetkind.MemoryRatio(l.view.Resource, l.nodes[b.node].GetPool()); ratio > 1 {
		free.MemoryMiB = uint64(math.Ceil(float64(free.MemoryMiB) * ratio))
	}
	return &free
}

// wakeWhere retries the blocked jobs that match, in one namespace or in all if it is empty.
func (l *Loop) wakeWhere(now time.Time, namespace string, match func(*job) bool) {
	for _, queued := range l.blocked.Jobs(l.order(), namespace) {
		if j := l.jobOf(queued); match(j) {
			l.wakeInOrder(j)
			l.retry(j, now)
		}
	}
}

// wakePlacementGroups retries the blocked jobs that share a placement group with j. A change to
// j's instances may make an attribute value, such as a rack, available to those jobs.
func (l *Loop) wakePlacementGroups(j *job, now time.Time) {
	if len(j.placementGroups) == 0 || l.blocked.Len() == 0 {
		return
	}
	l.wakeWhere(now, j.key.namespace, func(o *job) bool {
		return o != j && slices.ContainsFunc(o.placementGroups, func(name string) bool { return slices.Contains(j.placementGroups, name) })
	})
}

// wakeDependents schedules an evaluation of the pending jobs that depend on a job that has changed.
func (l *Loop) wakeDependents(changed *berthv1.Job, now time.Time) {
	namespace := changed.GetNamespace()
	l.wakeCorresponding(namespace, changed.GetName(), now)
	for name := range l.view.Dependents(namespace, changed.GetName()) {
		if j := l.jobs[jobKey{namespace, name}]; j != nil && l.view.Job(namespace, name).GetStatus() == berthv1.Job_pending {
			l.schedule(j, now, berthv1.Evaluation_job_changed)
		}
	}
}

// wakeCorresponding schedules an evaluation of the Slurm arrays whose elements wait for those of a job.
func (l *Loop) wakeCorresponding(namespace, changed string, now time.Time) {
	for name := range l.view.Dependents(namespace, changed) {
		if j := l.jobs[jobKey{namespace, name}]; j != nil && slurm.CorrespondsTo(l.view.Job(namespace, name), changed) {
			l.schedule(j, now, berthv1.Evaluation_job_changed)
		}
	}
}

// preemptible reports whether a blocked job may be able to preempt the allocations of j.
func (l *Loop) preemptible(j *job) bool {
	return l.blocked.MayPreempt(j.priority) || l.quotas.borrowers[j.key.namespace] && l.blocked.MayPreempt(0)
}

// markEvictable records that more of a job's allocations may be preempted than before.
func (l *Loop) markEvictable(j *job) {
	if !l.preemptible(j) {
		return
	}
	for a := range l.view.AllocRowsByJob(j.key.namespace, j.key.name) {
		if a.HoldsGrant() {
			l.markNodeFreed(a.NodeID())
		}
	}
}
