package external

import (
	"container/heap"
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
)

// queue holds the offers for one scheduler name, by priority and then age.
type queue struct {
	name       string
	heap       itemHeap
	offers     int // including claimed and deferred ones
	registered map[*registration]struct{}
	changed    chan struct{} // closed when an item becomes claimable
	since      time.Time     // start of this leader's term
	lastClaim  time.Time     // zero if there was none in this term
}

func newQueue(name string, started time.Time) *queue {
	return &queue{name: name, registered: map[*registration]struct{}{}, changed: make(chan struct{}), since: started}
}

func (q *queue) broadcast() {
	close(q.changed)
	q.changed = make(chan struct{})
}

// push makes an item claimable.
func (q *queue) push(i *item) {
	if !i.queued {
		i.queued = true
		heap.Push(&q.heap, i)
	}
	q.broadcast()
}

// take claims up to n items that the scheduler accepts, in queue order.
func (q *queue) take(r *registration, n int) (out []*item) {
	var skipped []*item
	for len(q.heap) > 0 && len(out) < n {
		i := heap.Pop(&q.heap).(*item)
		switch {
		case !i.claimable():
			i.queued = false
		case !r.accepts(i):
			skipped = append(skipped, i)
		default:
			i.queued = false
			out = append(out, i)
		}
	}
	for _, i := range skipped {
		heap.Push(&q.heap, i)
	}
	return out
}

// accepts reports whether a scheduler accepts the job.
func (r *registration) accepts(i *item) bool {
	job := i.Evaluation.GetJob()
	pool := job.GetNodePool()
	if pool == "" {
		pool = "default"
	}
	allows := func(list []string, s string) bool { return len(list) == 0 || slices.Contains(list, s) }
	return allows(r.info.GetNamespaces(), job.GetNamespace()) && allows(r.info.GetNodePools(), pool)
}

func (q *queue) remove(i *item) {
	if i.queued {
		if at := slices.Index(q.heap, i); at >= 0 {
			heap.Remove(&q.heap, at)
		}
		i.queued = false
	}
}

// overdueReason explains why an item is unclaimed.
func (q *queue) overdueReason(i *item) *plan.Reason {
	since := "since the leader was elected at " + formatTime(q.since)
	if !q.lastClaim.IsZero() {
		since = "since " + formatTime(q.lastClaim)
	}
	reason := &plan.Reason{Text: fmt.Sprintf("scheduler %s has claimed nothing %s", q.name, since)}
	switch {
	case len(q.registered) == 0:
		reason.Text += "; no scheduler is registered with that name"
		reason.Remedies = []string{fmt.Sprintf("start the scheduler %s, or remove scheduler = %q from the job to use the built-in scheduler", q.name, q.name)}
	case !q.anyAccepts(i):
		reason.Text = fmt.Sprintf("no scheduler registered as %s accepts jobs of this namespace and node pool", q.name)
		reason.Remedies = []string{"check what each scheduler accepts with berth scheduler list"}
	default:
		reason.Remedies = []string{fmt.Sprintf("check the scheduler %s: it is registered (berth scheduler list)", q.name)}
	}
	return reason
}

func (q *queue) anyAccepts(i *item) bool {
	for r := range q.registered {
		if r.accepts(i) {
			return true
		}
	}
	return false
}

// summary counts the queue's items by state. all holds the items of every queue.
func (q *queue) summary(all map[jobKey]*item) *berthv1.SchedulerQueue {
	out := &berthv1.SchedulerQueue{Scheduler: q.name, Registered: uint32(len(q.registered)), ClaimTime: timestamp(q.lastClaim)}
	var oldest time.Time
	for _, i := range all {
		if i.Scheduler != q.name {
			continue
		}
		switch {
		case i.holder != nil:
			out.Claimed++
		case i.deferred:
			out.Resting++
		default:
			out.Open++
			if oldest.IsZero() || i.since.Before(oldest) {
				oldest = i.since
			}
		}
	}
	out.OldestTime = timestamp(oldest)
	return out
}

// itemHeap orders items by priority, then by age.
type itemHeap []*item

func (h itemHeap) Len() int { return len(h) }
func (h itemHeap) Less(a, b int) bool {
	x, y := h[a].Evaluation.GetJob().GetPriority(), h[b].Evaluation.GetJob().GetPriority()
	return x > y || x == y && h[a].seq < h[b].seq
}
func (h itemHeap) Swap(a, b int) { h[a], h[b] = h[b], h[a] }
func (h *itemHeap) Push(x any)   { *h = append(*h, x.(*item)) }
func (h *itemHeap) Pop() any {
	old := *h
	x := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	return x
}
