package external

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/consensus"
	"github.com/berthd/berth/server/plan"
)

// Loop is the part of the leader's plan loop that Desk uses.
type Loop interface {
	Submit(ctx context.Context, namespace, job, evalID string, p *plan.Plan) (*berthv1.SubmitPlanResponse, error)
	Explain(ctx context.Context, namespace, job, evalID string, why *plan.Reason) error
}

// Lease durations and timeouts.
const (
	defaultTTL = 30 * time.Second
	minTTL     = time.Second
	maxTTL     = 10 * time.Minute
	maxWait    = 45 * time.Second
	// Overdue is how long an evaluation can stay unclaimed before its job reports that.
	Overdue = 10 * time.Second
	// sweepEvery is the interval between checks for expired leases.
	sweepEvery = 250 * time.Millisecond
)

// Limits on a scheduler's registration and requests.
const (
	maxClaim      = 64
	maxPlacements = 512
	maxStops      = 512
	maxRegistered = 1024
	maxText       = 1024
	maxList       = 64
)

type jobKey struct{ namespace, name string }

// Desk distributes evaluations to external schedulers during one term.
type Desk struct {
	log  *slog.Logger
	loop Loop // set by Run

	mu      sync.Mutex
	closed  bool
	byLease map[string]*registration
	evals   map[string]*item // by evaluation ID
	jobs    map[jobKey]*item
	queues  map[string]*queue
	resting map[*item]struct{}
	claimed map[*item]struct{}
	// fresh lists the claimable offers, in the order in which they became claimable.
	fresh []fresh
	gone  gone
	seq   uint64
	began time.Time
}

// registration is a registered scheduler.
type registration struct {
	lease    string
	info     *berthv1.Scheduler
	ttl      time.Duration
	expires  time.Time
	waiting  int // blocked Claim calls, which keep it from expiring
	claims   map[*item]struct{}
	registry *queue
}

// item is an offer.
type item struct {
	plan.Offer
	evalID   string // immutable, so it can be read without the lock
	job      jobKey // immutable
	seq      uint64
	since    time.Time // when it became claimable
	queued   bool      // it is in its queue's heap
	resting  bool
	wake     time.Time // when to retry; if zero, on the next relevant change
	holder   *registration
	claimed  time.Time
	expires  time.Time
	attempts uint32
}

func (i *item) id() string { return i.evalID }

// open reports whether the item can be claimed.
func (i *item) open() bool { return i.holder == nil && !i.resting }

// New returns an empty Desk.
func New(log *slog.Logger) *Desk {
	return &Desk{
		log: log, byLease: map[string]*registration{}, evals: map[string]*item{}, jobs: map[jobKey]*item{},
		queues: map[string]*queue{}, resting: map[*item]struct{}{}, claimed: map[*item]struct{}{},
		gone: newGone(), began: time.Now(),
	}
}

// Run expires leases until ctx is done. Nothing can be claimed afterwards.
func (d *Desk) Run(ctx context.Context, loop Loop) error {
	d.mu.Lock()
	d.loop = loop
	d.mu.Unlock()
	tick := time.NewTicker(sweepEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			d.close()
			return ctx.Err()
		case now := <-tick.C:
			for _, late := range d.sweep(now) {
				d.tell(ctx, late.item, late.why)
			}
		}
	}
}

func (d *Desk) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	for _, q := range d.queues {
		q.announce()
	}
}

// errClosed is returned for calls after the term has ended.
func errClosed() error { return fmt.Errorf("the leader's term has ended: %w", consensus.ErrNotLeader) }

// tell asks the loop to record why an evaluation is waiting. It is harmless if the evaluation is
// gone.
func (d *Desk) tell(ctx context.Context, i *item, why *plan.Reason) {
	d.mu.Lock()
	loop := d.loop
	d.mu.Unlock()
	if loop == nil {
		return
	}
	if err := loop.Explain(ctx, i.job.namespace, i.job.name, i.id(), why); err != nil {
		d.log.Debug("cannot record why an evaluation is waiting", "evaluation", i.id(), "error", err)
	}
}

// fresh is an item and the time when it became claimable.
type fresh struct {
	item  *item
	since time.Time
}

// overdue is an item that has been unclaimed for too long.
type overdue struct {
	item *item
	why  *plan.Reason
}

// sweep expires leases and returns the overdue items.
func (d *Desk) sweep(now time.Time) (late []overdue) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.byLease {
		if r.waiting == 0 && !now.Before(r.expires) {
			d.log.Warn("a scheduler's registration expired; releasing its claims",
				"scheduler", r.info.GetName(), "instance", r.info.GetInstance(), "claims", len(r.claims))
			d.forget(r, "the lease of scheduler "+r.words()+" expired")
		}
	}
	for i := range d.claimed {
		if !now.Before(i.expires) {
			d.log.Warn("a claim was not renewed", "scheduler", i.holder.info.GetName(), "evaluation", i.id(), "job", i.job.name)
			d.unclaim(i, "its lease expired at "+stamp(i.expires), now)
		}
	}
	for i := range d.resting {
		if !i.wake.IsZero() && !now.Before(i.wake) {
			d.reopen(i, now)
		}
	}
	for len(d.fresh) > 0 && !now.Before(d.fresh[0].since.Add(Overdue)) && len(late) < maxLate {
		f := d.fresh[0]
		d.fresh = d.fresh[1:]
		if d.evals[f.item.id()] == f.item && f.item.open() && f.item.since.Equal(f.since) {
			late = append(late, overdue{f.item, d.queue(f.item.Scheduler).overdue(f.item)})
		}
	}
	return late
}

// maxLate limits the overdue items per sweep, so that reporting them does not delay lease expiry.
const maxLate = 256

func stamp(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// forget removes a registration and releases its claims.
func (d *Desk) forget(r *registration, reason string) (released uint32) {
	now := time.Now()
	for i := range r.claims {
		d.unclaim(i, reason, now)
		released++
	}
	delete(d.byLease, r.lease)
	delete(r.registry.registered, r)
	d.tidy(r.registry)
	return released
}

// unclaim revokes a claim and makes the evaluation claimable again.
func (d *Desk) unclaim(i *item, reason string, now time.Time) {
	d.drop(i, reason)
	d.reopen(i, now)
}

// drop ends a claim and records the reason for its holder.
func (d *Desk) drop(i *item, reason string) {
	delete(d.claimed, i)
	if i.holder != nil {
		d.gone.add(i.holder.lease, i.id(), reason)
		delete(i.holder.claims, i)
		i.holder = nil
	}
}

// reopen makes an item claimable.
func (d *Desk) reopen(i *item, now time.Time) {
	delete(d.resting, i)
	i.resting, i.since = false, now
	d.fresh = append(d.fresh, fresh{i, now})
	d.queue(i.Scheduler).push(i)
}

func (d *Desk) queue(name string) *queue {
	q := d.queues[name]
	if q == nil {
		q = newQueue(name, d.began)
		d.queues[name] = q
	}
	return q
}

// maxNames limits the scheduler names whose last claim time is remembered.
const maxNames = 1024

// tidy removes an unused name if there are too many.
func (d *Desk) tidy(q *queue) {
	if len(d.queues) > maxNames && len(q.registered) == 0 && q.offers == 0 {
		delete(d.queues, q.name)
	}
}

// words returns a scheduler's name for messages.
func (r *registration) words() string {
	if r.info.GetInstance() == "" {
		return r.info.GetName()
	}
	return r.info.GetName() + " (" + r.info.GetInstance() + ")"
}

func newLease() string { return uuid.NewString() }
