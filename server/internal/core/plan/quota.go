package plan

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
)

// quotas is the loop's state for namespaces. The fleet counts usage and enforces the limits.
type quotas struct {
	// changed holds the namespaces whose settings have not been applied to the fleet yet.
	changed map[string]bool
	// borrowers holds the namespaces that may borrow idle quota.
	borrowers map[string]bool
	// reclaimAt is the tick of the last change that may let a job reclaim borrowed quota.
	reclaimAt uint64
	// fairShare is set if fair share is on and has several namespaces. The fleet then counts them all.
	fairShare bool
	// users counts the grants of each user. It is nil unless the order weighs past use.
	users *queue.Users
	// past is the argument of the last SetPastUse; see pastUse.
	past *queuepolicy.PastUse
	// running counts the running jobs by namespace and priority.
	running map[string]map[uint32]int
	// permanent caches, by namespace, the usage of allocations that are not expected to exit.
	permanent map[string]scheduler.Use
	limits    limitsCache
}

func newQuotas() quotas {
	return quotas{
		changed: map[string]bool{}, borrowers: map[string]bool{}, running: map[string]map[uint32]int{}, permanent: map[string]scheduler.Use{},
		limits: limitsCache{},
	}
}

// countRunning adds delta to the running jobs of j's namespace and priority, if j is running.
func (q *quotas) countRunning(j *job, delta int) {
	if !j.running {
		return
	}
	namespace := j.key.namespace
	if q.running[namespace] == nil {
		q.running[namespace] = map[uint32]int{}
	}
	if q.running[namespace][j.priority] += delta; q.running[namespace][j.priority] == 0 {
		delete(q.running[namespace], j.priority)
	}
	if len(q.running[namespace]) == 0 {
		delete(q.running, namespace)
	}
}

// runsBelow reports whether a namespace runs a job with a lower priority.
func (q *quotas) runsBelow(namespace string, priority uint32) bool {
	for p := range q.running[namespace] {
		if p < priority {
			return true
		}
	}
	return false
}

// loadQuotas loads the settings of all namespaces into a fleet without allocations.
func (l *Loop) loadQuotas(now time.Time) {
	for ns := range l.view.Namespaces() {
		l.quotas.changed[ns.GetName()] = true
	}
	l.updateQuotas(now, func(string) iter.Seq[*berthv1.Alloc] { return func(func(*berthv1.Alloc) bool) {} })
}

// updateQuotas applies the settings of the changed namespaces to the fleet. allocsIn yields a
// namespace's allocations that are already in the fleet.
func (l *Loop) updateQuotas(now time.Time, allocsIn func(string) iter.Seq[*berthv1.Alloc]) {
	q := &l.quotas
	if len(q.changed) == 0 {
		return
	}
	var names []string
	for ns := range l.view.Namespaces() {
		names = append(names, ns.GetName())
	}
	// Counting costs time on every placement, and a single namespace has nothing to share.
	if all := l.view.SchedulerConfig().GetFairShare() && len(names) > 1; all != q.fairShare {
		q.fairShare = all
		for _, name := range names {
			q.changed[name] = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(q.changed)) {
		ns := l.view.Namespace(name)
		quota := ns.EffectiveQuota()
		if quota == nil && ns != nil && q.fairShare {
			quota = &berthv1.Quota{}
		}
		l.fleet.SetQuota(name, quota, allocsIn(name))
		l.fleet.SetBorrowing(name, ns.GetBorrow())
		if delete(q.borrowers, name); ns.GetBorrow() && quota != nil {
			q.borrowers[name] = true
		}
		l.markDirty(l.dirtyQuotas, name)
	}
	clear(q.changed)
	l.epoch++
	if len(q.borrowers) > 0 { // any quota affects what may be borrowed and reclaimed
		l.wakeWhere(now, "", func(j *job) bool { return l.fleet.Quotas().Limited(j.key.namespace) })
	}
}

// allocsIn yields a namespace's allocations as the fleet knows them, including those in flight.
func (l *Loop) allocsIn(namespace string) iter.Seq[*berthv1.Alloc] {
	return func(yield func(*berthv1.Alloc) bool) {
		for spec := range l.view.Jobs(namespace, "") {
			for a := range l.view.AllocsByJob(namespace, spec.GetName()) {
				if !yield(l.resizing[a.GetId()].resized(a)) {
					return
				}
			}
		}
		for _, p := range l.pending {
			if p.job.namespace == namespace && !yield(p.alloc()) {
				return
			}
		}
		for _, earmarks := range l.occupancy.earmarks {
			for _, a := range earmarks {
				if a.GetNamespace() == namespace && !yield(a) {
					return
				}
			}
		}
	}
}

// markQuotaFreed records that quota was freed in a namespace. This also increases the quota that
// other namespaces can borrow.
func (l *Loop) markQuotaFreed(namespace string) {
	if l.blocked.Len() == 0 || !l.fleet.Quotas().Limited(namespace) {
		return
	}
	if l.quotas.borrowers[namespace] {
		l.offerReclaim() // a namespace that is back within its own quota may reclaim
	}
	l.markDirty(l.dirtyQuotas, namespace)
	for borrower := range l.quotas.borrowers {
		l.markDirty(l.dirtyQuotas, borrower)
	}
	if l.testsLeft = true; l.head != nil && l.quotas.borrowers[namespace] {
		l.offerHeld() // a job that no longer needs to borrow may outrank the job at the head of the queue
	}
}

// offerReclaim wakes the jobs that may reclaim quota, if any is borrowed. Once a namespace exceeds its
// quota, any of its allocations can be reclaimed, so testing the changed node is not enough.
func (l *Loop) offerReclaim() {
	ledger := l.fleet.Quotas()
	for borrower := range l.quotas.borrowers {
		if !l.hasBorrowed(borrower) {
			continue
		}
		l.tick++
		l.quotas.reclaimAt = l.tick
		for _, namespace := range ledger.Namespaces() {
			if ledger.Limited(namespace) {
				l.markDirty(l.dirtyQuotas, namespace)
			}
		}
		return
	}
}

func (l *Loop) hasBorrowed(namespace string) bool {
	u := l.fleet.Quotas().Borrowed(namespace)
	return u.CPUMilli+u.MemoryMiB+u.DiskMiB+u.Allocs > 0 || len(u.DevicesMilli) > 0
}

// quotaHold is the quota that is held for a job. The zero value holds nothing.
type quotaHold struct {
	*queuepolicy.QuotaHold
	job *job
}

func (h quotaHold) isHead() bool { return h.job != nil && h.IsHead }

// quotaHoldIn returns the hold for the first waiting job in a namespace that can ever fit in the
// quota.
func (l *Loop) quotaHoldIn(namespace string) quotaHold {
	if l.blocked.Len() == 0 || !l.fleet.Quotas().Limited(namespace) {
		return quotaHold{}
	}
	var order queue.Order
	if l.quotas.users != nil {
		order.Policy = l.policy()
	}
	w := l.blocked.First(order, queue.Search{Namespace: namespace, Pick: func(c *queue.Class) *queue.Waiter {
		w := c.Oldest()
		if c.Replaces || l.capped(c) || !l.feasible(c) || len(l.jobOf(w.Job).claims) == 0 && !l.attainable(namespace, c.Unit) {
			return nil
		}
		return w
	}})
	if w == nil {
		return quotaHold{}
	}
	j := l.jobOf(w.Job)
	return quotaHold{&queuepolicy.QuotaHold{Job: l.blocked.Rank(order, w.Job), Need: w.Class.Unit, Order: order.Policy, IsHead: l.head != nil && l.head.job == j}, j}
}

// attainable reports whether need fits in a namespace's quota once its batch jobs have finished.
func (l *Loop) attainable(namespace string, need scheduler.Use) bool {
	ledger := l.fleet.Quotas()
	if ledger.OverUse(namespace, &need) == "" {
		return true
	}
	permanent, ok := l.quotas.permanent[namespace]
	if !ok {
		for spec := range l.view.Jobs(namespace, "") {
			if !endless(spec) {
				continue
			}
			for a := range l.view.AllocRowsByJob(namespace, spec.GetName()) {
				if a.HoldsGrant() && a.Wanted() && l.nodes[a.NodeID()].ChargesQuota(l.view.FeatureLevel()) {
					permanent.Add(scheduler.UseOf(a.Assignment()))
				}
			}
		}
		l.quotas.permanent[namespace] = permanent
	}
	return queuepolicy.Attainable(ledger, namespace, need, queue.Minus(ledger.Usage(namespace), permanent))
}

// quotaHolds caches quotaHoldIn by namespace, while the fleet and the queue do not change.
type quotaHolds map[string]quotaHold

func (cache quotaHolds) in(l *Loop, namespace string) quotaHold {
	h, ok := cache[namespace]
	if !ok {
		h = l.quotaHoldIn(namespace)
		cache[namespace] = h
	}
	return h
}

// lacksQuota reports whether the quota that a job needs is used up, or held for a job ahead of it.
func (l *Loop) lacksQuota(holds quotaHolds, j *job, need *scheduler.Use) bool {
	ledger, namespace := l.fleet.Quotas(), j.key.namespace
	return ledger.Limited(namespace) && holds.in(l, namespace).LacksQuota(ledger, l.rank(j, nil), need)
}

// describe returns why the hold blocks a job that fits in the free quota.
func (h quotaHold) describe() string {
	return fmt.Sprintf("namespace %s: the free quota is held for job %s, which is ahead in the queue", h.job.key.namespace, h.job.key.name)
}

// explanation explains a job that the hold blocks. If the quota is too small for need even without the hold, that comes first.
func (h quotaHold) explanation(waiting *berthv1.Job, ledger *scheduler.Ledger, need *scheduler.Use) *berthv1.Explanation {
	key := h.job.key
	raise := scheduler.QuotaRemedy(key.namespace)
	if over := ledger.OverUse(key.namespace, need); over != "" {
		ahead := fmt.Sprintf("job %s is ahead in the queue, and gets freed quota first", key.name)
		return &berthv1.Explanation{
			Failed:   []*berthv1.FailedCheck{{Check: checkQuota, Detail: over}, {Check: checkQuota, Detail: ahead}},
			Remedies: []string{"stop a job in namespace " + key.namespace, raise},
		}
	}
	if waiting.GetSlurm() == nil { // sbatch cannot raise the priority
		raise = fmt.Sprintf("raise the job's priority above %d, or %s", h.Job.Priority, raise)
	}
	return &berthv1.Explanation{Failed: []*berthv1.FailedCheck{{Check: checkQuota, Detail: h.describe()}}, Remedies: []string{raise}}
}

// heldQuota returns the hold that prevents a job's asks from using the free quota, if there is
// one. Replacements are exempt, because their predecessors release the quota that they use. Asks
// that can never fit are also exempt, so that their placement fails with the real cause.
func (l *Loop) heldQuota(j *job, sets []*askSet) (quotaHold, bool) {
	if sets[0].replaces || sets[0].asks[0].Incoming || j.work.earmarked || j.earmarkOf(&sets[0].asks[0]) != nil {
		return quotaHold{}, false
	}
	restarts, blocks := l.quotaForRestarts(j, sets)
	h := l.quotaHoldIn(j.key.namespace)
	if blocks || h.job == nil || h.job == j {
		return restarts, blocks
	}
	asks, need := minimalAsks(sets)
	rank := l.rank(j, nil)
	if !h.IsHead && h.Precedes(rank) && !h.Contests(l.fleet.Quotas(), &need) {
		// The holder has its quota, and waits for capacity. Overtaking it makes it the head job, which keeps that quota.
		placements, _ := l.place(j, sets[0].group.Gang, asks...)
		l.undo(asks, placements)
		h.IsHead = l.head != nil && l.head.job == h.job
	}
	if h.Blocks(l.fleet.Quotas(), rank, &need) && l.fleet.CanEverFit(asks) {
		l.noteQuotaHeld(h.job)
		return h, true
	}
	return cmp.Or(restarts, h), false
}

// quotaRefuses reports whether need exceeds a namespace's quota, and preemption cannot help.
func (l *Loop) quotaRefuses(namespace string, priority uint32, need *scheduler.Use) bool {
	return !l.quotas.runsBelow(namespace, priority) && l.fleet.Quotas().OverUse(namespace, need) != ""
}

// quotaTest caches what a matcher has learned about one namespace's quota.
type quotaTest struct {
	hold  quotaHold
	order queuepolicy.Policy
	// refused is a resource requirement that the quota rejected for a job of refusedRank. The
	// quota also rejects any equal or larger requirement of a later job.
	refused     *scheduler.Use
	refusedRank queuepolicy.Job
}

// quotaAllows reports whether a waiter may fit in its namespace's quota, possibly by preemption.
func (m *matcher) quotaAllows(w *queue.Waiter) bool {
	l, c, namespace := m.l, w.Class, w.Job.Namespace
	t := m.quotas[namespace]
	if t == nil {
		t = &quotaTest{hold: l.quotaHoldIn(namespace), order: l.policy()}
		m.quotas[namespace] = t
	}
	rank := queuepolicy.Job{Namespace: namespace, User: w.Job.User, Priority: w.Job.Priority, Seq: w.Job.Seq}
	preempts := c.Preempts && l.quotas.runsBelow(namespace, w.Job.Priority)
	switch r := t.refused; {
	case c.Replaces || !l.fleet.Quotas().Limited(namespace):
		return true
	case r != nil && !preempts && queue.Covers(&c.Unit, r) && c.Unit.Allocs >= r.Allocs && c.Unit.DiskMiB >= r.DiskMiB &&
		t.order.Compare(t.refusedRank, rank) <= 0:
		return false
	}
	m.tests++
	if t.hold.Blocks(l.fleet.Quotas(), rank, &c.Unit) {
		l.noteQuotaHeld(t.hold.job)
	} else if preempts || l.fleet.Quotas().OverUse(namespace, &c.Unit) == "" {
		return true
	}
	t.refused, t.refusedRank = &c.Unit, rank
	return false
}
