package queue

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// After any sequence of additions and removals, the queue agrees with sorting all jobs.
func TestQueueMatchesASortedList(t *testing.T) {
	fitsY := func(uint32) *scheduler.Use { return &scheduler.Use{CPUMilli: 'y'} }
	rapid.Check(t, func(t *rapid.T) {
		q, want := New(), map[Key]queuepolicy.Job{}
		shares := map[string]float64{"a": 0, "b": float64(rapid.IntRange(0, 1).Draw(t, "share")), "c": 1}
		var order Order
		if rapid.Bool().Draw(t, "fair") {
			order.Share = func(namespace string) float64 { return shares[namespace] }
		}
		if rapid.Bool().Draw(t, "by user") {
			order.UserShare = func(namespace, user string) float64 { return shares[user] * shares[namespace] }
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			seq := uint64(rapid.IntRange(1, 15).Draw(t, "seq"))
			key := Key{Namespace: []string{"a", "b", "c"}[seq%3], Name: fmt.Sprint(seq)}
			q.Remove(key)
			delete(want, key)
			priority := uint32(rapid.IntRange(1, 2).Draw(t, "priority"))
			user := rapid.SampledFrom([]string{"", "b", "c"}).Draw(t, "user")
			for range rapid.IntRange(0, 2).Draw(t, "waiters") {
				shape := Shape{ID: rapid.SampledFrom([]string{"", "x", "y", "z"}).Draw(t, "shape")}
				if shape.ID != "" {
					shape.Instance.CPUMilli = uint64(shape.ID[0])
					shape.Group, shape.Preempts = &scheduler.Group{}, shape.ID == "z"
				}
				q.Add(Job{Key: key, User: user, Priority: priority, Seq: seq}, shape, &Waiter{Left: 1})
				q.First(order, Search{Available: fitsY, Pick: func(*Class) *Waiter { return nil }}) // caches the lanes' bounds
				want[key] = queuepolicy.Job{Namespace: key.Namespace, User: user, Priority: priority, Seq: seq}
			}
		}
		sorted := slices.SortedFunc(maps.Values(want), order.Compare)
		jobs := q.Jobs(order, "")
		if len(jobs) != len(sorted) || q.Len() != len(sorted) {
			t.Fatalf("%d jobs, want %d", len(jobs), len(sorted))
		}
		for i, j := range jobs {
			if rank := q.Rank(order, j); rank != sorted[i] || q.Ahead(order, rank) != i {
				t.Fatalf("job %d is %v with %d ahead, want %v", i, rank, q.Ahead(order, rank), sorted[i])
			}
		}
		has := func(id string) func(*Job) bool {
			return func(j *Job) bool {
				return slices.ContainsFunc(j.Waiters, func(w *Waiter) bool { return w.Class.ID == id })
			}
		}
		search := Search{Available: fitsY, Pick: func(c *Class) *Waiter {
			if c.ID != "y" {
				return nil
			}
			return c.Oldest()
		}}
		end := rapid.IntRange(0, len(jobs)).Draw(t, "before")
		if end < len(jobs) {
			search.Before = &sorted[end]
		}
		if got, i := q.First(order, search), slices.IndexFunc(jobs[:end], has("y")); (got == nil) != (i < 0) || got != nil && got.Job != jobs[i] {
			t.Fatalf("First returned %v, want job %d", got, i)
		}
		preempts := slices.ContainsFunc(jobs, func(j *Job) bool { return j.Priority > 1 && has("z")(j) })
		if q.MayPreempt(1) != preempts {
			t.Fatalf("MayPreempt is %t", !preempts)
		}
	})
}

func TestOffersEndWithTheJob(t *testing.T) {
	q := New()
	shape := Shape{ID: "x", Group: &scheduler.Group{}, Instance: scheduler.Use{CPUMilli: 100, DevicesMilli: map[string]uint64{"gpu": 1000}}}
	first, second := &Waiter{Left: 2}, &Waiter{Left: 1}
	q.Add(Job{Key: Key{"a", "first"}, Seq: 1}, shape, first)
	q.Add(Job{Key: Key{"a", "second"}, Seq: 2}, shape, second)
	for i, want := range []*Waiter{first, first, second, nil} {
		got := first.Class.Untried(1, "n1")
		if got != want {
			t.Fatalf("offer %d goes to %v, want %v", i, got, want)
		}
		if got != nil {
			q.Offer(got)
		}
	}
	q.Remove(first.Job.Key)
	if got := q.Offered("a"); got.CPUMilli != 100 || got.DevicesMilli["gpu"] != 1000 {
		t.Errorf("offered %v, want one instance", got)
	}
}
