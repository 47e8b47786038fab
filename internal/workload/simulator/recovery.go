package simulator

import (
	"cmp"
	"context"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// maxRounds limits the rounds of preemption at one time. Each round evicts lower priorities, so only
// a dispute over borrowed quota comes close.
const maxRounds = 32

// recovery is the state of one call of Cluster.Place.
type recovery struct {
	*Cluster
	at time.Duration
	// pending holds the requests with instances that have no node. arrivals have not had a turn yet.
	pending, arrivals []*waiter
	// stopping holds the allocations that exit at the end of the round.
	stopping []*berthv1.Alloc
	// version counts the changes that may let a pending request fit.
	version int

	restarts   []Restart
	casualties []Casualty
	// origins maps the ID of a simulated or evicted allocation to the instance's allocation before the call, or to nil.
	origins map[string]*berthv1.Alloc
	// preemptors maps the ID of a victim to the job that preempted it.
	preemptors map[string]string
}

// waiter is a pending request.
type waiter struct {
	*Request
	// searched is one more than the version at its last search for victims.
	searched int
	// claim holds the capacity of its victims. stuck is set if that includes a lost allocation, which never exits.
	claim *scheduler.Hold
	stuck bool
}

func (r *recovery) origin(a *berthv1.Alloc) *berthv1.Alloc {
	if original, ok := r.origins[a.GetId()]; ok {
		return original
	}
	return a
}

// started records instances that are in the fleet.
func (r *recovery) started(q *Request, instances []Instance) {
	for _, i := range instances {
		r.origins[i.Next.GetId()] = r.origin(i.Previous)
		r.record(nil, i.Next)
		r.restarts = append(r.restarts, Restart{Previous: r.origin(i.Previous), Alloc: i.Next, After: max(r.at, q.Asked), Live: i.Live})
	}
}

// advance moves the clock. It marks allocations as lost, and stops the gangs that restart together.
func (r *recovery) advance(at time.Duration, requests []*Request) {
	r.at = at
	for _, q := range requests {
		for _, i := range q.Instances {
			if q.Lost == at && r.silent(i.Previous.GetNodeId()) {
				r.stop(i.Previous)
			}
		}
	}
	for _, w := range slices.Clone(r.pending) {
		if w.Whole && w.Asked <= at {
			r.stopGang(w.Gang, w.Instances[0].Previous, "")
		}
	}
	r.exitAll() // a gang is asked for again only after its members have exited
}

// stop stops an allocation, unless it is stopping or gone.
func (r *recovery) stop(a *berthv1.Alloc) {
	switch a = r.Current(a); {
	case a == nil || !a.Wanted():
	case r.silent(a.GetNodeId()):
		r.change(a, lost(a))
		r.version++
	default:
		r.origins[a.GetId()] = r.origin(a)
		r.change(a, withState(a, berthv1.Alloc_evict, a.GetStatus()))
		r.stopping = append(r.stopping, a)
	}
}

// evict stops allocations and asks for their successors. by is the job that preempts them, or "".
func (r *recovery) evict(allocs []*berthv1.Alloc, by string) {
	ended := make([]*berthv1.Alloc, len(allocs))
	for i, a := range allocs {
		r.stop(a)
		if ended[i], r.preemptors[a.GetId()] = a, by; !r.silent(a.GetNodeId()) {
			ended[i] = withState(a, berthv1.Alloc_evict, berthv1.Alloc_complete)
		}
	}
	requests, casualties := r.rules.Successors(ended)
	for _, q := range requests {
		q.Whole, q.Waits = false, Waits{Asked: r.at, Due: r.at}
		r.arrivals = append(r.arrivals, &waiter{Request: q})
	}
	for _, c := range casualties {
		if !slices.ContainsFunc(r.casualties, func(o Casualty) bool { return o.Alloc.GetId() == c.Alloc.GetId() }) {
			c.Alloc, c.PreemptedBy = cmp.Or(r.origin(c.Alloc), c.Alloc), by
			r.casualties = append(r.casualties, c)
		}
	}
}

// stopGang evicts all members of a gang. One request replaces those for single members.
func (r *recovery) stopGang(gang string, member *berthv1.Alloc, by string) {
	for _, w := range slices.Concat(r.pending, r.arrivals) {
		if w.Gang == gang {
			w.claim.Release()
			w.claim, w.Whole, w.placed = nil, false, len(w.Instances)
		}
	}
	r.evict(r.rules.Gang(member), by)
}

func (r *recovery) exitAll() {
	for _, a := range r.stopping {
		r.Exit(a)
		r.version++
	}
	r.stopping = nil
}

// settle runs rounds until nothing changes. In a round, each request has a turn, then its victims do,
// and then the victims exit and the preemptors take their capacity.
func (r *recovery) settle(ctx context.Context) {
	for range maxRounds {
		for turns := r.admit(true); len(turns) > 0 && ctx.Err() == nil; turns = r.admit(false) {
			for _, w := range turns {
				r.turn(w)
			}
		}
		if len(r.stopping) == 0 {
			return
		}
		r.exitAll()
		for _, w := range r.pending {
			if w.claim != nil && !w.stuck {
				w.claim.Release()
				w.claim = nil
				r.withAccess(w, func() { r.started(w.Request, w.place(r.fleet, false)) })
			}
		}
	}
}

// admit adds the arrivals to the pending requests. It returns them, or all requests, in the order of their turns.
func (r *recovery) admit(all bool) []*waiter {
	order := func(a, b *waiter) int {
		x, y := a.Instances[0].Next, b.Instances[0].Next
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Asked, b.Asked),
			cmp.Compare(x.GetNamespace(), y.GetNamespace()), cmp.Compare(x.GetJob(), y.GetJob()))
	}
	turns := slices.SortedStableFunc(slices.Values(r.arrivals), order)
	r.pending, r.arrivals = append(r.pending, turns...), nil
	r.pending = slices.DeleteFunc(r.pending, func(w *waiter) bool { return len(w.rest()) == 0 && !w.Whole })
	if slices.SortStableFunc(r.pending, order); all {
		return slices.Clone(r.pending)
	}
	return turns
}

// withAccess calls fn with the claims of lower priority released.
func (r *recovery) withAccess(w *waiter, fn func()) {
	for _, other := range r.pending {
		if other.claim != nil && other.Priority < w.Priority {
			inner := fn
			fn = func() { other.claim.Suspend(inner) }
		}
	}
	fn()
}

// turn places what fits of a request, and preempts for the rest if it is due.
func (r *recovery) turn(w *waiter) {
	if len(w.rest()) == 0 || w.Asked > r.at || w.claim != nil {
		return
	}
	r.withAccess(w, func() {
		if r.placeShared(w.Request); len(w.rest()) > 0 {
			r.started(w.Request, w.place(r.fleet, false))
		}
	})
	if len(w.rest()) == 0 || !w.Preempts || w.Due > r.at || w.searched > r.version {
		return
	}
	w.searched = r.version + 1
	var ways []scheduler.Way
	asks := w.asks(false)
	r.withAccess(w, func() {
		trial := scheduler.NewTrial(r.fleet, r.holdersOn, r.rules.Disruptions)
		defer trial.Undo()
		if w.Gang != "" {
			ways, _ = trial.PreemptGang(asks, w.Priority)
		} else {
			ways = trial.Preempt(asks[0], w.Priority)
		}
	})
	w.claim = r.fleet.HoldWays(asks, ways, r.now)
	r.preempt(w, ways)
}

func (r *recovery) preempt(w *waiter, ways []scheduler.Way) {
	var victims []*berthv1.Alloc
	gangs, by := map[string]bool{}, w.Instances[0].Next.GetNamespace()+"/"+w.Instances[0].Next.GetJob()
	for _, way := range ways {
		for _, h := range way.Ending {
			if r.silent(h.Alloc.GetNodeId()) {
				w.stuck = true
			} else {
				r.stopping = append(r.stopping, h.Alloc)
			}
		}
		for _, h := range way.Victims {
			switch {
			case r.silent(h.Alloc.GetNodeId()) && h.Gang == "": // it is preempted for quota
				w.stuck = true
				r.stop(h.Alloc)
			case h.Gang == "":
				victims = append(victims, h.Alloc)
			case !gangs[h.Gang]:
				gangs[h.Gang] = true
				r.stopGang(h.Gang, h.Alloc, by)
			}
		}
	}
	if len(victims) > 0 {
		r.evict(victims, by)
	}
}

func (r *recovery) releaseClaims() {
	for _, w := range r.pending {
		w.claim.Release()
	}
}
