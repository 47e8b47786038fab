package queue

import (
	"slices"
	"sort"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// Order ranks the jobs for one search.
type Order struct {
	queuepolicy.Policy
	// Borrows reports whether a job can start only by borrowing quota. The answer for the first
	// job of a lane that searches can find applies to the whole lane. It may be nil.
	Borrows func(*Job) bool
}

// rankedLane is a lane with the rank of its first job.
type rankedLane struct {
	*lane
	first queuepolicy.Job
}

func (r rankedLane) rank(j *Job) queuepolicy.Job {
	rank := r.first
	rank.Seq, rank.MaxRunTime = j.Seq, j.MaxRunTime
	return rank
}

func (o Order) rankLane(ln *lane) rankedLane {
	j := ln.jobs.items[0]
	active := j
	if len(ln.classes.items) > 0 {
		active = ln.classes.items[0].Oldest().Job
	}
	return rankedLane{ln, queuepolicy.Job{Namespace: j.Namespace, User: j.User, Priority: j.Priority, Seq: j.Seq, Borrows: o.Borrows != nil && o.Borrows(active)}}
}

// Rank returns the rank of a queued job.
func (q *Queue) Rank(o Order, j *Job) queuepolicy.Job { return o.rankLane(q.lane(j)).rank(j) }

// Search selects the waiters that First considers.
type Search struct {
	// Namespace restricts the search to one namespace, unless it is empty.
	Namespace string
	// Before restricts the search to jobs that are ahead of this rank, unless it is nil.
	Before *queuepolicy.Job
	// Available returns an upper bound of the capacity for jobs of a priority. Lanes whose smallest
	// instance exceeds it are skipped. It may be nil.
	Available func(priority uint32) *scheduler.Use
	// QuotaRefuses reports whether a quota rules out even the smallest instance of a lane. It is
	// called for lanes whose classes are all over quota, to skip them. It may be nil.
	QuotaRefuses func(namespace string, priority uint32, least *scheduler.Use) bool
	// Pick returns the class's first acceptable waiter, or nil.
	Pick func(*Class) *Waiter
}

// skips reports whether the search can skip a lane, because none of its classes can fit.
func (s Search) skips(ln rankedLane) bool {
	n := len(ln.classes.items)
	return n == 0 || s.Available != nil && !Covers(s.Available(ln.priority), ln.floor()) ||
		s.QuotaRefuses != nil && ln.overQuota == n && s.QuotaRefuses(ln.first.Namespace, ln.priority, ln.floor())
}

// First returns the first waiter in the order that Pick accepts, or nil. It calls Pick only for
// classes that could improve on the result so far.
func (q *Queue) First(o Order, s Search) (best *Waiter) {
	bound := s.Before
	behind := func(rank queuepolicy.Job) bool { return bound != nil && o.Compare(rank, *bound) >= 0 }
	for _, ln := range q.ranked(o, s.Namespace) {
		if behind(ln.first) {
			break
		}
		if s.skips(ln) {
			continue
		}
		// The ranks of a lane's jobs differ only in Seq, so a binary search finds the first class
		// behind the bound.
		end := sort.Search(len(ln.classes.items), func(i int) bool { return behind(ln.rank(ln.classes.items[i].Oldest().Job)) })
		found := false
		for _, c := range ln.classes.items[:end] {
			if found && classSeq(c) >= bound.Seq {
				break
			}
			if w := s.Pick(c); w != nil && !behind(ln.rank(w.Job)) {
				best, bound, found = w, new(ln.rank(w.Job)), true
			}
		}
	}
	return best
}

// ranked returns the lanes of one or all namespaces, ordered by their first jobs.
func (q *Queue) ranked(o Order, namespace string) (ranked []rankedLane) {
	add := func(lanes []*lane) {
		for _, ln := range lanes {
			ranked = append(ranked, o.rankLane(ln))
		}
	}
	if add(q.lanes[namespace]); namespace == "" {
		for _, lanes := range q.lanes {
			add(lanes)
		}
	}
	slices.SortFunc(ranked, func(a, b rankedLane) int { return o.Compare(a.first, b.first) })
	return ranked
}

// Ahead returns the number of jobs that are ahead of a rank.
func (q *Queue) Ahead(o Order, rank queuepolicy.Job) (n int) {
	for _, lanes := range q.lanes {
		for _, ln := range lanes {
			r := o.rankLane(ln)
			n += sort.Search(len(ln.jobs.items), func(i int) bool { return o.Compare(r.rank(ln.jobs.items[i]), rank) >= 0 })
		}
	}
	return n
}

// Jobs returns the jobs of one namespace in queue order, or all jobs if namespace is empty.
func (q *Queue) Jobs(o Order, namespace string) []*Job {
	type rankedJob struct {
		job  *Job
		rank queuepolicy.Job
	}
	var all []rankedJob
	for _, ln := range q.ranked(o, namespace) {
		for _, j := range ln.jobs.items {
			all = append(all, rankedJob{j, ln.rank(j)})
		}
	}
	slices.SortFunc(all, func(a, b rankedJob) int { return o.Compare(a.rank, b.rank) })
	jobs := make([]*Job, len(all))
	for i := range all {
		jobs[i] = all[i].job
	}
	return jobs
}
