package plan

import (
	"fmt"
	"sort"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
	"github.com/berthd/berth/server/internal/workload/batchlimit"
)

// A job whose user has reached a cap keeps its place in the queue, but every search skips its class.
// It is therefore offered nothing, and no capacity or quota is held for it. When the user's usage
// drops, the skipped classes are offered their turn in order, as for a freed quota.

// capsOf returns the caps that apply to a job.
func (l *Loop) capsOf(j *job) []queuepolicy.UserCap {
	if l.caps.ledger == nil || !j.subject.Counts {
		return nil
	}
	caps, ok := l.caps.byScope[j.subject.scope]
	if !ok {
		caps = batchlimit.Of(l.view, j.subject.scope).Caps
		l.caps.byScope[j.subject.scope] = caps
	}
	return caps
}

// withJobs returns the usage of instances, including the jobs that starting them adds.
func (l *Loop) withJobs(j *job, usage queuepolicy.UserUsage, instances int) queuepolicy.UserUsage {
	switch {
	case j.subject.PerInstance:
		usage.Jobs = uint64(instances)
	case !l.caps.ledger.Runs(j.key.inQueue()):
		usage.Jobs = 1
	}
	return usage
}

// capObstacle returns the cap that keeps a job from starting instances with a total usage, or "". What
// other jobs have preempted for counts as used. The text omits the usage, which may span namespaces.
func (l *Loop) capObstacle(j *job, usage queuepolicy.UserUsage, instances int) string {
	for _, c := range l.capsOf(j) {
		used := l.caps.ledger.Used(j.subject.User, c)
		for other := range l.claimants {
			if s := other.subject; other != j && s.Counts && s.User == j.subject.User && c.Covers(s.Namespace, s.Pool) {
				used = used.Plus(l.claimedBy(other), 1)
			}
		}
		if setting := c.Exceeded(used, l.withJobs(j, usage, instances)); setting != "" {
			return "the job's user is limited to " + setting
		}
	}
	return ""
}

// claimedBy returns the usage that a job will add once its victims have exited.
func (l *Loop) claimedBy(j *job) queuepolicy.UserUsage {
	var usage queuepolicy.UserUsage
	instances := 0
	for _, c := range j.claims {
		usage, instances = usage.Plus(c.usage, 1), instances+c.instances
	}
	return l.withJobs(j, usage, instances)
}

// usageOfWays returns the least usage of the instances that preemption has planned.
func usageOfWays(asks []*scheduler.Ask, ways []scheduler.Way) (usage queuepolicy.UserUsage) {
	for i := range ways {
		usage = usage.Plus(queuepolicy.UserNeedOf(asks[ways[i].Ask].Group), 1)
	}
	return usage
}

// userNeed returns the usage that the next step of a job adds, and its number of new instances. The step is
// a whole gang or resize, or else one instance. A replacement adds only what its predecessor does not hold.
func userNeed(sets []*askSet) (need queuepolicy.UserUsage, instances int) {
	var freed queuepolicy.UserUsage
	for _, set := range sets {
		asks, n := set.asks[:1], 1
		if set.group.Gang || set.resizes { // a resize counts only once it is committed
			asks, n = set.asks, set.remaining
		}
		need, instances = need.Plus(queuepolicy.UserNeedOf(set.group), n), instances+n
		for _, a := range asks {
			if a.Replaces {
				freed, instances = freed.Plus(queuepolicy.UserUsageOf(0, scheduler.UseOf(a.Previous.GetAssignment())), 1), instances-1
			}
		}
	}
	return need.Minus(freed), instances
}

// withholdCapped queues the job's next asks if its user's caps do not allow them, and reports whether it did.
func (l *Loop) withholdCapped(j *job) bool {
	w := j.work
	if len(l.capsOf(j)) == 0 {
		return false
	}
	sets := w.asks[:1]
	if w.spec.GetGang() {
		sets = w.asks
	}
	for _, set := range sets {
		if set.compileErr != nil || set.remaining == 0 {
			return false
		}
	}
	need, instances := userNeed(sets)
	obstacle := l.capObstacle(j, need, instances)
	if obstacle == "" {
		return false
	}
	for _, set := range sets {
		set.capped = true
		w.markUnplaced(set, explainCap(obstacle))
	}
	l.wait(j, sets, nil)
	w.asks = w.asks[len(sets):]
	return true
}

func explainCap(obstacle string) *berthv1.Explanation {
	return &berthv1.Explanation{
		Failed:   []*berthv1.FailedCheck{{Check: checkUserLimit, Detail: obstacle}},
		Remedies: []string{"wait for the user's other jobs to finish, stop one of them, or ask an operator to raise the limit"},
	}
}

// placementLimit lowers the number of instances to place at once to 1 for a job with caps. A grant can
// be larger than its request, so each is counted before the next instance is checked.
func (l *Loop) placementLimit(j *job, limit int) int {
	if len(l.capsOf(j)) > 0 {
		return 1
	}
	return limit
}

// preemptionLimit returns for how many instances of a group a job may preempt within its user's caps.
func (l *Loop) preemptionLimit(j *job, g *scheduler.Group) int {
	if len(l.capsOf(j)) == 0 {
		return maxPreempting
	}
	each := queuepolicy.UserNeedOf(g)
	// The first instance has passed withholdCapped, possibly as a replacement.
	return max(1, sort.Search(maxPreempting, func(i int) bool { return l.capObstacle(j, queuepolicy.UserUsage{}.Plus(each, i+1), i+1) != "" }))
}

// addUserNeed completes the shape of a job's asks, so that the caps treat all waiters of a class alike.
func (l *Loop) addUserNeed(shape *queue.Shape, j *job, sets []*askSet) {
	if len(l.capsOf(j)) == 0 {
		return
	}
	shape.UserNeed, shape.NewInstances = userNeed(sets)
	shape.ID += fmt.Sprint(" ", j.subject, shape.UserNeed, shape.NewInstances)
	if l.caps.ledger.Runs(j.key.inQueue()) {
		shape.ID += j.key.name // it already counts as a job
	}
}

// capped reports whether the caps of its user keep a class from starting. forUser then wakes it.
func (l *Loop) capped(c *queue.Class) bool {
	if l.caps.ledger == nil || l.capObstacle(l.jobOf(c.Oldest().Job), c.UserNeed, c.NewInstances) == "" {
		return false
	}
	c.Capped = true
	return true
}

// queuedCapObstacle returns the cap that keeps a queued job from starting anything, or "".
func (l *Loop) queuedCapObstacle(j *job) (obstacle string) {
	queued := l.blocked.Get(j.key.inQueue())
	if queued == nil || l.caps.ledger == nil {
		return ""
	}
	for _, w := range queued.Waiters {
		if obstacle = l.capObstacle(j, w.Class.UserNeed, w.Class.NewInstances); obstacle == "" || w.Class.Group == nil {
			return ""
		}
		w.Class.Capped = true
	}
	return obstacle
}

// forUser returns the first waiter that a user's caps blocked and now allow.
func (m *matcher) forUser(user string, since uint64) *queue.Waiter {
	l := m.l
	return l.blocked.First(l.order(), queue.Search{Pick: func(c *queue.Class) *queue.Waiter {
		if !c.Capped || l.jobOf(c.Oldest().Job).subject.User != user || l.capped(c) {
			return nil
		}
		return c.Untried(since, "")
	}})
}

// releaseCappedHolds releases what is held for jobs whose user has meanwhile reached a cap.
func (l *Loop) releaseCappedHolds() {
	if l.caps.ledger == nil {
		return
	}
	if h := l.head; h != nil && l.queuedCapObstacle(h.job) != "" {
		l.releaseHead()
	}
	for j := range l.caps.holdingQuota {
		switch {
		case !j.holdsQuota || l.jobs[j.key] != j:
		case l.queuedCapObstacle(j) == "":
			continue
		default:
			j.holdsQuota = false
			l.markQuotaFreed(j.key.namespace)
		}
		delete(l.caps.holdingQuota, j)
	}
}

// noteQuotaHeld records that another job waits for the quota that is held for j.
func (l *Loop) noteQuotaHeld(j *job) {
	if j.holdsQuota = true; len(l.capsOf(j)) > 0 {
		l.caps.holdingQuota[j] = struct{}{}
	}
}
