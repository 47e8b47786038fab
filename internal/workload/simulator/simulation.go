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

	// version counts all changes. freedAt is the version of the last one that may let a job fit,
	// and reservedAt that of the last change to reservations.
	version, freedAt, reservedAt uint64

	steps          int
	rough, stopped bool
}

func newSimulation(cfg Config, visit func(Start) bool) *simulation {
	s := &simulation{cfg: cfg, fleet: cfg.Fleet, visit: visit, now: cfg.Now, queue: newQueue(), allocations: newAllocations()}
	s.fleet.SetHolders(s.holdersOn)
	s.initShares()
	s.reserve()
	entries := make([]*entry, len(cfg.Jobs))
	for i := range cfg.Jobs {
		j := &cfg.Jobs[i]
		if j.Relaxed != nil && j.Asks[0].Group.LocalityWait() > 0 && !s.fleet.MayRelax(j.Asks[0].Group) { // nor do the servers relax it
			j = new(*j)
			j.Relaxed = nil
		}
		entries[i] = &entry{Job: j, index: i, asks: j.Asks, shapeID: j.Shape, seq: j.Seq, backlog: j.Backlog, account: s.accountOf(j.Namespace, j.User)}
		s.lastSeq = max(s.lastSeq, j.Seq)
	}
	for _, h := range cfg.Permanent {
		s.accountOf(h.Namespace, h.User).grant(h.Use, true)
	}
	for _, r := range cfg.Running {
		s.track(entries[r.Job], r.Holder, r.Exit)
	}
	for _, e := range entries {
		s.submit(e)
	}
	if h := cfg.Head; h != nil && entries[h.Job].waiting > 0 {
		s.head = &head{entry: entries[h.Job], hold: h.Hold.CopyTo(s.fleet), planned: h.Planned, horizon: h.Horizon}
	}
	return s
}

// submit adds a job to the queue now, or at its time.
func (s *simulation) submit(e *entry) {
	if e.Relaxed != nil {
		s.at(e.RelaxAt, func() { s.relax(e) })
	}
	s.at(e.Submit, func() { s.enqueue(e, e.Count) })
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
	for _, r := range s.cfg.Reservations {
		if scheduler.ReservationHolds(r, s.now) {
			active = append(active, r)
		}
		// A recurring reservation whose stored periods have run out has no known change.
		if at := scheduler.ReservationChange(r, s.now); r.PeriodAt(s.now) != nil && at.After(s.now) {
			changes = append(changes, at)
		}
	}
	s.fleet.Reserve(active)
	s.freed()
	if s.reservedAt = s.version; len(changes) > 0 {
		s.at(slices.MinFunc(changes, time.Time.Compare), s.reserve)
	}
}

// schedule starts jobs until none can start.
func (s *simulation) schedule(ctx context.Context) {
	s.maintainHead()
	for !s.done(ctx) {
		if s.cfg.Budget > 0 && s.steps > s.cfg.Budget && !s.rough {
			s.rough = true
			s.releaseHead()
		}
		e := s.next()
		if e == nil {
			return
		}
		s.try(e)
	}
}

// next returns the first job that can start, or nil.
func (s *simulation) next() *entry {
	if s.rough {
		return s.nextInOrder()
	}
	if h := s.head; h != nil && !h.hold.Valid() {
		if s.startable(h.entry.class) == h.entry {
			return h.entry
		}
		s.replanHead()
	}
	return s.first(s.classes, s.compare, s.startable)
}

// try starts a job, unless it loses its place to a new hold for a job that it would overtake.
func (s *simulation) try(e *entry) {
	if !s.fits(e, s.mayUseHold(e)) {
		s.preempt(e)
		return
	}
	if s.protectQueue(e); s.fits(e, s.mayUseHold(e)) {
		s.start(e, s.mayUseHold(e))
	}
}

// place places a job's asks on the fleet, all or none.
func (s *simulation) place(e *entry, usesHold bool) (placed []scheduler.Placement) {
	for _, ask := range e.asks {
		s.steps += fitSteps * ask.Count
	}
	s.withHold(usesHold, func() {
		if e.gang() {
			placed, _ = scheduler.PlaceGang(s.fleet, e.asks)
		} else {
			placed, _ = scheduler.Place(s.fleet, e.asks)
		}
	})
	return placed
}

// fits reports whether a job can be placed now.
func (s *simulation) fits(e *entry, usesHold bool) bool {
	return s.test(s.fitOf(e, usesHold), func() bool {
		placed := s.place(e, usesHold)
		for _, p := range placed {
			s.fleet.Undo(e.asks[p.Ask].Group, p)
		}
		return len(placed) > 0
	})
}

func (s *simulation) fitOf(e *entry, usesHold bool) *result {
	if usesHold && s.head != nil {
		return &e.class.shape.fitsInHold
	}
	return &e.class.shape.fits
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
