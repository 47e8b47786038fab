package simulator

import (
	"context"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

const (
	// fitSteps is the cost of placing one instance, or of examining one allocation or node for a
	// hold or a preemption. Examining a class of waiting jobs costs one step.
	fitSteps = 20
	// roughBudgets is the work for rough starts, as a multiple of Config.Budget.
	roughBudgets = 3
)

type simulation struct {
	cfg   Config
	fleet *scheduler.Fleet
	visit func(Start) bool
	now   time.Time

	events    events
	lastEvent uint64

	queue
	allocations
	shares
	head *head // may be nil
	// claims lists the jobs that wait for their victims to exit.
	claims []*claim

	// version counts all changes. freedAt is the version of the last one that may let a job fit,
	// and reservedAt that of the last change to reservations, nodes or quotas.
	version, freedAt, reservedAt uint64

	reservations []*berthv1.Reservation
	// outages has the nodes that a change has marked silent or down.
	outages map[string]*outage

	steps                  int
	rough, paused, stopped bool
}

func newSimulation(cfg Config, visit func(Start) bool) *simulation {
	s := &simulation{cfg: cfg, fleet: cfg.Fleet, visit: visit, now: cfg.Now, queue: newQueue(), allocations: newAllocations()}
	s.fleet.SetHolders(s.holdersOn, func() time.Time { return s.now })
	s.reservations, s.outages = slices.Clone(cfg.Reservations), map[string]*outage{}
	s.initShares()
	s.reserve()
	entries := make([]*entry, len(cfg.Jobs))
	for i := range cfg.Jobs {
		j := &cfg.Jobs[i]
		if j.Relaxed != nil && j.Asks[0].Group.LocalityWait() > 0 && !s.fleet.MayRelax(j.Asks[0].Group) { // nor do the servers relax it
			j = new(*j)
			j.Relaxed = nil
		}
		entries[i] = &entry{Job: j, index: i, asks: j.Asks, shapeID: j.Shape, seq: j.Seq, unsubmitted: j.Count, backlog: j.Backlog, account: s.accountOf(j.Namespace, j.User)}
		s.lastSeq = max(s.lastSeq, j.Seq)
	}
	for _, h := range cfg.Permanent {
		s.accountOf(h.Namespace, h.User).grant(h.Use, true)
	}
	for _, r := range cfg.Running {
		s.track(entries[r.Job], r.Holder, r.Exit)
	}
	for _, e := range entries {
		s.initInstances(e)
	}
	for _, c := range cfg.Changes {
		s.at(c.Time, func() { s.apply(c) })
	}
	for _, e := range entries {
		if cfg.Submitted != nil {
			s.at(e.Submit, func() { s.reportSubmission(e) })
		}
		for _, i := range e.After {
			entries[i].dependents = append(entries[i].dependents, e)
		}
		if e.unfinished = len(e.After); e.unfinished == 0 {
			s.submit(e)
		}
	}
	if h := cfg.Head; h != nil && entries[h.Job].waiting > 0 {
		s.head = &head{entry: entries[h.Job], hold: h.Hold.CopyTo(s.fleet), planned: h.Planned, horizon: h.Horizon}
	}
	return s
}

// submit adds a job to the queue now, or at its time.
func (s *simulation) submit(e *entry) {
	s.at(e.Submit, func() {
		if s.enqueue(e, e.takeUnsubmitted()); e.Restarts {
			s.restart(e, e.waiting)
		}
	})
}

func (s *simulation) reportSubmission(e *entry) {
	if !e.finished { // it has not been cancelled before
		s.cfg.Submitted(e.index)
	}
}

// takeUnsubmitted returns how many times a job's asks first join the queue.
func (e *entry) takeUnsubmitted() (n int) {
	n, e.unsubmitted = e.unsubmitted, 0
	return n
}

// finishIfDone finishes a job that has nothing left to run.
func (s *simulation) finishIfDone(e *entry) {
	if e.finished || e.running+e.waiting+len(e.idle) > 0 || s.arrivalOf(e) >= 0 {
		return
	}
	if e.finished = e.Instances != nil; s.cfg.Finished != nil || len(e.dependents) > 0 {
		s.at(s.now.Add(commitDelay), func() { s.finish(e) })
	}
}

// finish releases the jobs that depend on one whose last allocation has exited.
func (s *simulation) finish(e *entry) {
	if s.cfg.Finished != nil {
		s.cfg.Finished(e.index)
	}
	for _, d := range e.dependents {
		if d.unfinished--; d.unfinished > 0 {
			continue
		}
		if d.Submit.After(s.now) {
			s.submit(d)
		} else {
			s.arrivals = append(s.arrivals, arrival{d, d.takeUnsubmitted()})
		}
	}
}

func (s *simulation) changed() { s.version++ }

// freed records a change that may let a job fit.
func (s *simulation) freed() {
	s.changed()
	s.freedAt = s.version
}

func (s *simulation) done(ctx context.Context) bool {
	return s.stopped || s.cfg.Budget > 0 && s.steps > (1+roughBudgets)*s.cfg.Budget || ctx.Err() != nil
}

// reserve applies the active reservations, and does so again at their next change.
func (s *simulation) reserve() {
	var active []*berthv1.Reservation
	var changes []time.Time
	for _, r := range s.reservations {
		if scheduler.ReservationHolds(r, s.now) {
			active = append(active, r)
		}
		// A recurring reservation whose stored periods have run out has no known change.
		if at := scheduler.ReservationChange(r, s.now); r.PeriodAt(s.now) != nil && at.After(s.now) {
			changes = append(changes, at)
		}
	}
	s.fleet.Reserve(active)
	s.head.noteChange(s.now)
	s.freed()
	if s.reservedAt = s.version; len(changes) > 0 {
		version := s.version
		s.at(slices.MinFunc(changes, time.Time.Compare), func() {
			if s.reservedAt == version { // otherwise a later call has added its own event
				s.reserve()
			}
		})
	}
}

// schedule evaluates jobs in turn until none can start.
func (s *simulation) schedule(ctx context.Context) {
	for !s.done(ctx) && !s.paused {
		if s.cfg.Budget > 0 && s.steps > s.cfg.Budget && !s.rough {
			s.rough = true
			s.releaseHead()
		}
		s.maintainHead()
		e := s.next()
		if e == nil {
			return
		}
		s.turn(e)
	}
}

// next returns the job whose turn it is, or nil.
func (s *simulation) next() *entry {
	if h := s.head; h != nil && !h.hold.Valid() {
		return h.entry
	}
	if e := s.dueClaimant(); e != nil {
		return e
	}
	if s.rough {
		return s.nextInOrder()
	}
	return s.first(s.classes, s.compare, s.startable)
}

// result is the cached result of a test.
type result struct {
	version uint64
	ok      bool
}

// test returns the result of a test for capacity. A success is valid until anything changes, and a
// failure until capacity is freed.
func (s *simulation) test(r *result, passes func() bool) bool {
	if r.version != s.version && (r.ok || r.version < s.freedAt) {
		*r = result{s.version, passes()}
	}
	return r.ok
}

// testOnce returns the result of a test that depends only on the available nodes.
func (s *simulation) testOnce(r *result, passes func() bool) bool {
	if r.version < s.reservedAt {
		*r = result{s.version, passes()}
	}
	return r.ok
}
