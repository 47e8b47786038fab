package plan

import (
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
)

// Waiting jobs take turns in queue order, whichever node, quota or cap each of them waits for. The
// loop wakes only the first job that any change may help, and chooses the next one after that job's
// evaluation. Package simulator relies on this order.
//
// Each turn tests all changes again, and waits for one job. Beyond the limits below, the loop
// therefore wakes a job for every change at once (offerAll), in only approximate order.
const (
	// maxOrdered limits the changes that some job can use.
	maxOrdered = 64
	// maxAwaitedDebounce limits the debounce delay, and thus the size, of a job that others wait for.
	maxAwaitedDebounce = 10 * time.Millisecond
	// maxAwait limits how long the next turn waits.
	maxAwait = 50 * time.Millisecond
)

// await makes the next turn wait for a job's evaluation, and reports whether the job is small enough.
func (l *Loop) await(j *job) bool {
	if l.debounce(j) > maxAwaitedDebounce {
		return false
	}
	l.awaited[j] = struct{}{}
	return true
}

// mustWait reports whether the next turn still waits for an evaluation.
func (l *Loop) mustWait(now time.Time) bool {
	if len(l.awaited) > 0 && l.awaitUntil.IsZero() {
		l.awaitUntil = now.Add(maxAwait)
	}
	if len(l.awaited) > 0 && now.Before(l.awaitUntil) {
		return true
	}
	l.awaitUntil = time.Time{}
	return false
}

// candidate is a waiter that may fit. change is nil if its job has yielded.
type candidate struct {
	change *change
	waiter *queue.Waiter
}

// offerFirst wakes the job whose turn it is. It reports false if no job was found within the limits.
func (m *matcher) offerFirst() bool {
	l := m.l
	if len(l.awaited) > 0 { // maxAwait has passed
		clear(l.awaited)
		return false
	}
	found := m.candidates()
	if len(found) == 0 {
		return false
	}
	order := l.order()
	first := slices.MinFunc(found, func(a, b candidate) int {
		return order.Compare(l.blocked.Rank(order, a.waiter.Job), l.blocked.Rank(order, b.waiter.Job))
	})
	j := l.jobOf(first.waiter.Job)
	if !l.await(j) {
		return false
	}
	for _, c := range found {
		if other := l.jobOf(c.waiter.Job); other != j {
			other.rivals = queuepolicy.Rivals{} // they may have started by its turn
		}
	}
	if first.change != nil {
		m.offer(first.change, first.waiter)
		return true
	}
	l.wakeInOrder(j)
	l.retry(j, m.now)
	return true
}

// candidates returns the first waiter for each change, and then the jobs that have yielded. It deletes
// the changes that no job can use, and returns nil if there are too many others.
func (m *matcher) candidates() (found []candidate) {
	l := m.l
	if len(l.yielded) > maxOrdered {
		return nil
	}
	for _, s := range m.sources() {
		for _, key := range slices.Sorted(maps.Keys(s.dirty)) {
			c := s.dirty[key]
			if l.onOffer(c) {
				continue
			}
			if len(found) > maxOrdered || m.tests >= maxTests {
				return nil
			}
			if w := s.find(key, c.since); w != nil {
				found = append(found, candidate{c, w})
			} else {
				delete(s.dirty, key)
			}
		}
	}
	for j := range l.yielded {
		if queued := l.blocked.Get(j.key.inQueue()); queued != nil && queued.Offers == 0 && l.debounce(j) <= maxAwaitedDebounce {
			found = append(found, candidate{waiter: queued.Waiters[0]})
		}
	}
	return found
}

// hasTurn reports whether a job's evaluation was requested, or the job was woken from the queue.
func (l *Loop) hasTurn(j *job) bool {
	queued := l.blocked.Get(j.key.inQueue())
	return queued != nil && queued.Offers > 0 || j.retry || len(j.evals)+len(j.claims) > 0
}

// takesTurn reports whether a batch job's new asks, such as the next element of an array, must join
// the queue first, because freed capacity is on offer to the jobs that wait.
func (l *Loop) takesTurn(j *job, w *work) bool {
	if w.spec.GetType() != berthv1.Job_batch || l.blocked.Len() == 0 || len(l.dirtyNodes)+len(l.dirtyQuotas)+len(l.caps.dirty) == 0 || l.hasTurn(j) {
		return false
	}
	// Beyond the limits, the job would get no turn until no capacity is on offer anywhere.
	if l.debounce(j) > maxAwaitedDebounce || len(l.yielded) >= maxOrdered {
		return false
	}
	return !slices.ContainsFunc(w.asks, func(set *askSet) bool { return set.compileErr != nil || dependsOnJob(w.spec, set) })
}

// noteEvicted offers the queue what the victims of a preemption free beyond the preemptor's needs,
// once they have had the chance to rejoin it.
func (l *Loop) noteEvicted(victims []scheduler.Holder) {
	for _, v := range victims {
		l.markNodeFreed(v.Alloc.GetNodeId())
		if j := l.jobs[jobKey{v.Alloc.GetNamespace(), v.Alloc.GetJob()}]; j != nil {
			l.await(j)
		}
	}
}
