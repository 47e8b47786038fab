// Package queue holds the jobs that wait for capacity or quota, and finds the first of them that
// passes a test. It has no I/O or clock. Package plan owns a Queue and supplies the tests.
//
// The order between namespaces changes with every placement, so it is never stored. Jobs with the
// same namespace, user and priority form a lane, in arrival order, and each search sorts only the lanes.
// Within a lane, identical asks form a class, which a search tests once however many jobs it has.
package queue

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// Key identifies a job.
type Key struct{ Namespace, Name string }

// Job is a job in the queue.
type Job struct {
	Key
	// User is empty unless the order depends on it.
	User     string
	Priority uint32
	// Seq is unique, and increases in the order in which jobs began to wait.
	Seq        uint64
	MaxRunTime time.Duration
	// Waiters has one entry for each blocked set of asks.
	Waiters []*Waiter
	// Offers counts the calls of Queue.Offer for the job.
	Offers int

	offered scheduler.Use
}

// Waiter is a blocked set of asks.
type Waiter struct {
	Job   *Job
	Class *Class
	// Asks must fit together before the job makes progress.
	Asks []*scheduler.Ask
	// Left is the number of unplaced instances.
	Left int
	// Nodes restricts the instances to these nodes, unless it is nil.
	Nodes map[string]bool
	// FailedAt is the caller's logical time at which the asks last failed to fit.
	FailedAt uint64
}

// Shape describes what a set of asks needs.
type Shape struct {
	// ID is equal for asks that have the same placement requirements.
	ID string
	// Group is nil if no change of capacity can help. Searches skip such asks.
	Group *scheduler.Group
	// Instance is the minimum resource usage of one instance.
	Instance scheduler.Use
	// Unit is the minimum resource usage of the instances that must be placed together.
	Unit scheduler.Use
	// Preempts is set if the asks may preempt.
	Preempts bool
	// Replaces is set if the asks replace running allocations.
	Replaces bool
	// Private is set if the fit depends on the job's own allocations.
	Private bool
	// UserNeed is what Unit adds to the usage of the job's user, in NewInstances instances that replace none.
	// Both are set only if the user has caps.
	UserNeed     queuepolicy.UserUsage
	NewInstances int
}

// Class groups the waiters of a lane that have the same shape. The caller uses the exported
// fields, apart from Shape, to cache results that apply to all of these waiters.
type Class struct {
	Shape
	// FailedAt is the logical time at which the oldest waiter last failed to fit.
	FailedAt uint64
	// Feasible reports whether the shape fits the empty fleet, as of FeasibleAt.
	Feasible   bool
	FeasibleAt uint64
	// NoHoldUntil and HoldBackoff delay the next attempt to hold capacity.
	NoHoldUntil time.Time
	HoldBackoff time.Duration
	// Capped is set if the caps of the user have blocked the class since its oldest waiter last failed to fit.
	Capped bool

	waiters   list[*Waiter] // by Seq
	lane      *lane
	overQuota bool
}

// OverQuota reports whether the namespace's quota blocked the last attempt.
func (c *Class) OverQuota() bool { return c.overQuota }

// SetOverQuota records whether the namespace's quota blocks a class that has waiters.
func (c *Class) SetOverQuota(over bool) { c.lane.update(c, func() { c.overQuota = over }) }

// Oldest returns the class's first waiter.
func (c *Class) Oldest() *Waiter { return c.waiters.items[0] }

// Untried returns the oldest waiter that has not failed since the given logical time, may use the
// node, and has fewer offers than instances. An empty node matches all. It returns nil if there
// is none.
func (c *Class) Untried(since uint64, node string) *Waiter {
	if c.FailedAt >= since {
		return nil
	}
	for _, w := range c.waiters.items {
		if w.FailedAt < since && w.Job.Offers < w.Left && (node == "" || w.Nodes == nil || w.Nodes[node]) {
			return w
		}
	}
	return nil
}

// lane holds the jobs of one namespace, user and priority.
type lane struct {
	user     string
	priority uint32
	jobs     list[*Job]   // by Seq
	classes  list[*Class] // by the Seq of the oldest waiter; only those with a Group
	byID     map[string]*Class
	// preempting counts the classes that may preempt.
	preempting int
	// overQuota counts the classes that the quota blocks.
	overQuota int
	// least is a lower bound on the resources that one instance of any class needs, or nil. The
	// bound loosens as classes are removed, so it is recomputed once removed exceeds a quarter of
	// the classes.
	least   *scheduler.Use
	removed int
}

// Queue is a set of waiting jobs. It is not safe for concurrent use.
type Queue struct {
	jobs          map[Key]*Job
	lanes         map[string][]*lane       // by namespace, highest priority first
	offered       map[string]scheduler.Use // by namespace
	offeredToUser map[Account]scheduler.Use
	// retired holds the classes that the last Remove emptied, so that their cached results can be
	// reused. A job is removed for each evaluation, and is usually added again with the same
	// shape.
	retired []*Class
}

// New returns an empty queue.
func New() *Queue {
	return &Queue{jobs: map[Key]*Job{}, lanes: map[string][]*lane{}, offered: map[string]scheduler.Use{}, offeredToUser: map[Account]scheduler.Use{}}
}

// Len returns the number of jobs.
func (q *Queue) Len() int { return len(q.jobs) }

// Get returns a job, or nil if it is not in the queue.
func (q *Queue) Get(key Key) *Job { return q.jobs[key] }

// Add adds a waiter, and sets its Job and Class. job is ignored if its key is already queued.
func (q *Queue) Add(job Job, shape Shape, w *Waiter) {
	j := q.jobs[job.Key]
	if j == nil {
		j, q.jobs[job.Key] = &job, &job
		ln := q.lane(j)
		ln.jobs.insert(j, jobSeq)
	}
	ln := q.lane(j)
	c := ln.byID[shape.ID]
	if c == nil {
		c = q.newClass(shape)
		ln.byID[shape.ID], c.lane = c, ln
		if ln.least != nil && c.Group != nil {
			lower(ln.least, c.floor())
		}
	}
	w.Job, w.Class = j, c
	j.Waiters = append(j.Waiters, w)
	ln.update(c, func() { c.waiters.insert(w, waiterSeq) })
}

func (q *Queue) newClass(shape Shape) *Class {
	i := slices.IndexFunc(q.retired, func(c *Class) bool { return c.ID == shape.ID })
	if i < 0 {
		return &Class{Shape: shape}
	}
	c := *q.retired[i]
	c.Shape, c.waiters = shape, list[*Waiter]{}
	return &c
}

// Remove takes a job out of the queue, if it is there.
func (q *Queue) Remove(key Key) {
	j := q.jobs[key]
	if j == nil {
		return
	}
	ln := q.lane(j)
	q.retired = q.retired[:0]
	for _, w := range j.Waiters {
		c := w.Class
		if ln.update(c, func() { c.waiters.remove(w, waiterSeq) }); len(c.waiters.items) == 0 {
			delete(ln.byID, c.ID)
			ln.removed++
			q.retired = append(q.retired, c)
		}
	}
	delete(q.jobs, key)
	if j.Offers > 0 {
		q.offered[key.Namespace] = Minus(q.offered[key.Namespace], j.offered)
		a := Account{key.Namespace, j.User}
		if q.offeredToUser[a] = Minus(q.offeredToUser[a], j.offered); q.offeredToUser[a].Allocs == 0 {
			delete(q.offeredToUser, a)
		}
	}
	if ln.jobs.remove(j, jobSeq); len(ln.jobs.items) > 0 {
		return
	}
	q.lanes[key.Namespace] = slices.DeleteFunc(q.lanes[key.Namespace], func(o *lane) bool { return o == ln })
	if len(q.lanes[key.Namespace]) == 0 {
		delete(q.lanes, key.Namespace)
		delete(q.offered, key.Namespace)
	}
}

// Offer records that capacity for one instance of w was offered to its job, which has not been
// evaluated yet.
func (q *Queue) Offer(w *Waiter) {
	w.Job.Offers++
	w.Job.offered.Add(w.Class.Instance)
	total := q.offered[w.Job.Namespace]
	total.Add(w.Class.Instance)
	q.offered[w.Job.Namespace] = total
	a := Account{w.Job.Namespace, w.Job.User}
	total = q.offeredToUser[a]
	total.Add(w.Class.Instance)
	q.offeredToUser[a] = total
}

// OfferedToUser is like Offered for the jobs of one user.
func (q *Queue) OfferedToUser(a Account) scheduler.Use { return q.offeredToUser[a] }

// Offered returns the capacity on offer to a namespace's jobs. The caller must not modify it.
func (q *Queue) Offered(namespace string) scheduler.Use { return q.offered[namespace] }

// MayPreempt reports whether a waiting job may preempt allocations of the given priority.
func (q *Queue) MayPreempt(priority uint32) bool {
	for _, lanes := range q.lanes {
		if slices.ContainsFunc(lanes, func(ln *lane) bool { return ln.priority > priority && ln.preempting > 0 }) {
			return true
		}
	}
	return false
}

// lane returns a job's lane, and creates it if needed.
func (q *Queue) lane(j *Job) *lane {
	lanes := q.lanes[j.Namespace]
	i, found := slices.BinarySearchFunc(lanes, j, func(ln *lane, j *Job) int {
		return cmp.Or(cmp.Compare(j.Priority, ln.priority), cmp.Compare(ln.user, j.User))
	})
	if !found {
		lanes = slices.Insert(lanes, i, &lane{user: j.User, priority: j.Priority, byID: map[string]*Class{}})
		q.lanes[j.Namespace] = lanes
	}
	return lanes[i]
}

// update calls change, which modifies c, and keeps the lane's class list and counters consistent.
func (ln *lane) update(c *Class, change func()) {
	if c.Group != nil && len(c.waiters.items) > 0 {
		ln.classes.remove(c, classSeq)
		ln.count(c, -1)
	}
	change()
	if c.Group != nil && len(c.waiters.items) > 0 {
		ln.classes.insert(c, classSeq)
		ln.count(c, 1)
	}
}

func (ln *lane) count(c *Class, delta int) {
	if c.Preempts {
		ln.preempting += delta
	}
	if c.overQuota {
		ln.overQuota += delta
	}
}

// floor returns the minimum free capacity that the class needs on a node. A replacement may need
// none, because it can reuse the resources of its predecessor.
func (c *Class) floor() scheduler.Use {
	if c.Replaces {
		return scheduler.Use{}
	}
	return c.Instance
}

// floor returns a lower bound on the floors of the lane's classes. The lane must have at least one
// class.
func (ln *lane) floor() *scheduler.Use {
	if ln.least == nil || ln.removed > len(ln.classes.items)/4 {
		ln.least, ln.removed = &scheduler.Use{}, 0
		ln.least.Add(ln.classes.items[0].floor())
		for _, c := range ln.classes.items[1:] {
			lower(ln.least, c.floor())
		}
	}
	return ln.least
}

func jobSeq(j *Job) uint64       { return j.Seq }
func waiterSeq(w *Waiter) uint64 { return w.Job.Seq }
func classSeq(c *Class) uint64   { return c.Oldest().Job.Seq }
