package simulator

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/scheduler"
)

// entry is the state of a job.
type entry struct {
	*Job
	index   int
	account *account
	// asks and shapeID change when the job is relaxed.
	asks    []*scheduler.Ask
	shapeID string

	unsubmitted, running, waiting, backlog int
	instances
	// seq and class are set while the job waits, and claim while its victims stop.
	seq   uint64
	class *class
	claim *claim
	// waits counts the times that the job has joined the queue.
	waits int
	// unfinished counts the jobs of After that have not finished.
	unfinished int
	dependents []*entry
}

func (e *entry) gang() bool { return e.asks[0].Group.Gang }

// shape caches the tests of asks that fit in the same places.
type shape struct {
	need               scheduler.Use
	outside, inHold    tests
	feasible, holdable result
	// borrows is valid for the version that it names.
	borrows result
}

// shapeKey includes the namespace only if its quota can refuse the asks, now or after a change.
type shapeKey struct{ id, namespace string }

// class holds the waiting jobs that differ only in their arrival and their run times, so that a
// search tests one of them.
type class struct {
	classKey
	entries     []*entry // by seq
	noHoldUntil time.Time
	holdBackoff time.Duration
}

type classKey struct {
	account   *account
	shape     *shape
	priority  uint32
	preempts  bool
	partition string
}

// queue holds the waiting jobs.
type queue struct {
	classes []*class
	byKey   map[classKey]*class
	shapes  map[shapeKey]*shape
	lastSeq uint64
	// arrivals are the asks that join the queue together, after an exit or a preemption.
	arrivals []arrival
}

type arrival struct {
	entry *entry
	count int
}

func newQueue() queue { return queue{byKey: map[classKey]*class{}, shapes: map[shapeKey]*shape{}} }

func (s *simulation) shapeOf(e *entry) *shape {
	key := shapeKey{id: cmp.Or(e.shapeID, "job "+strconv.Itoa(e.index))}
	if len(s.cfg.Changes) > 0 || s.fleet.Quotas().Limited(e.Namespace) {
		key.namespace = e.Namespace
	}
	if s.shapes[key] == nil {
		s.shapes[key] = &shape{}
		for _, ask := range e.asks {
			each := ask.Group.LeastUse()
			for range ask.Count {
				s.shapes[key].need.Add(each)
			}
		}
	}
	return s.shapes[key]
}

// arrivalOf returns the index of one of a job's arrivals, or -1.
func (q *queue) arrivalOf(e *entry) int {
	return slices.IndexFunc(q.arrivals, func(a arrival) bool { return a.entry == e && a.count > 0 })
}

// admitArrivals enqueues the arrivals in the order in which servers evaluate them.
func (s *simulation) admitArrivals() {
	s.arrivals = slices.DeleteFunc(s.arrivals, func(a arrival) bool { return len(a.entry.asks) == 0 })
	slices.SortStableFunc(s.arrivals, func(a, b arrival) int {
		x, y := a.entry.asks[0].Group.Key, b.entry.asks[0].Group.Key
		return cmp.Or(cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.Job, y.Job))
	})
	for _, a := range s.arrivals {
		s.enqueue(a.entry, a.count)
	}
	s.arrivals = s.arrivals[:0]
}

// enqueue makes a job's asks wait n more times.
func (s *simulation) enqueue(e *entry, n int) {
	if n == 0 || len(e.asks) == 0 {
		return
	}
	if e.seq == 0 {
		s.lastSeq++
		e.seq = s.lastSeq
	}
	if e.waiting += n; e.class != nil {
		return
	}
	e.asks, e.shapeID = e.Asks, e.Shape
	s.join(e)
	if e.waits++; e.Relaxed != nil {
		s.relaxLater(e)
	}
}

// relaxLater relaxes a job that has just joined the queue, if it waits long enough.
func (s *simulation) relaxLater(e *entry) {
	waits, at := e.waits, s.now.Add(e.RelaxAfter)
	if waits == 1 {
		at = at.Add(-e.Waited)
	}
	s.at(at, func() {
		if e.waits == waits && e.class != nil {
			s.relax(e)
		}
	})
}

// dequeue records that a job's asks have been placed once.
func (s *simulation) dequeue(e *entry) {
	if e.waiting--; e.waiting == 0 {
		s.leave(e)
		e.seq = 0
	}
}

func (s *simulation) join(e *entry) {
	key := classKey{account: e.account, shape: s.shapeOf(e), priority: e.Priority, preempts: e.Preempts, partition: e.Partition}
	c, ns := s.byKey[key], e.account.namespace
	if c == nil {
		c = &class{classKey: key}
		s.byKey[key], s.classes, ns.classes = c, append(s.classes, c), append(ns.classes, c)
	}
	i, _ := slices.BinarySearchFunc(c.entries, e.seq+1, func(o *entry, seq uint64) int { return cmp.Compare(o.seq, seq) })
	e.class, c.entries = c, slices.Insert(c.entries, i, e)
	s.changed()
}

func (s *simulation) leave(e *entry) {
	c, ns := e.class, e.account.namespace
	if i := slices.Index(c.entries, e); i == 0 {
		c.entries = c.entries[1:]
	} else {
		c.entries = slices.Delete(c.entries, i, i+1)
	}
	if e.class = nil; len(c.entries) == 0 {
		is := func(o *class) bool { return o == c }
		s.classes, ns.classes = slices.DeleteFunc(s.classes, is), slices.DeleteFunc(ns.classes, is)
		delete(s.byKey, c.classKey)
	}
	s.changed()
}

// relax replaces a job's asks with its relaxed ones.
func (s *simulation) relax(e *entry) {
	if s.isHead(e) {
		s.releaseHead()
	}
	e.asks, e.shapeID = e.Relaxed, cmp.Or(e.Shape, "job "+strconv.Itoa(e.index))+" relaxed"
	s.leave(e)
	s.join(e)
}

// rank returns the position of a waiting job.
func (s *simulation) rank(e *entry) queuepolicy.Job {
	borrows := &e.class.shape.borrows
	if s.cfg.Borrowing && borrows.version != s.version {
		*borrows = result{s.version, s.fleet.Borrows(e.asks)}
	}
	return queuepolicy.Job{Namespace: e.Namespace, User: e.account.user, Priority: e.Priority, Seq: e.seq, Borrows: borrows.ok, MaxRunTime: e.MaxRunTime}
}

func (s *simulation) compare(a, b *entry) int { return s.policy.Compare(s.rank(a), s.rank(b)) }

// first returns the first job that pick returns for any class, or nil.
func (s *simulation) first(classes []*class, compare func(a, b *entry) int, pick func(*class) *entry) (best *entry) {
	s.steps += len(classes)
	ahead := func(e *entry) bool { return e != nil && (best == nil || compare(e, best) < 0) }
	for _, c := range classes {
		if !ahead(c.entries[0]) {
			continue
		}
		if e := pick(c); ahead(e) {
			best = e
		}
	}
	return best
}

func (s *simulation) admits(e *entry) bool {
	if s.cfg.Gate == nil {
		return true
	}
	s.steps++
	return s.cfg.Gate.Admits(e.index)
}

// find returns a class's first job that passes a test, or nil.
func (c *class) find(test func(*entry) bool) *entry {
	if i := slices.IndexFunc(c.entries, test); i >= 0 {
		return c.entries[i]
	}
	return nil
}

// eligible reports whether only capacity and quota keep a job waiting.
func (s *simulation) eligible(e *entry) bool { return e.claim == nil && s.admits(e) }

// startable returns a class's first job that can start now, or nil.
func (s *simulation) startable(c *class) *entry {
	e := c.find(s.eligible)
	switch {
	case e == nil || !s.fits(e, true) && !s.canPreempt(e) || s.quotaIsHeld(e):
		return nil
	case s.fits(e, s.mayUseHold(e)) || s.canPreempt(e):
		return e
	}
	// The class fits only in held capacity, which a later job may be short enough to backfill.
	window := s.backfillUntil().Sub(s.now)
	if window <= 0 {
		return nil
	}
	s.steps += len(c.entries) / fitSteps
	e = c.find(func(o *entry) bool {
		return o.MaxRunTime > 0 && o.MaxRunTime < window && s.eligible(o)
	})
	if e == nil || s.quotaIsHeld(e) {
		return nil
	}
	return e
}

// feasible reports whether a job would fit if the nodes were empty.
func (s *simulation) feasible(e *entry) bool {
	return s.testOnce(&e.class.shape.feasible, func() bool { return s.fleet.CanEverFit(e.asks) })
}
