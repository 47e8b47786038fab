package plan

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/network/ipam"
)

// Addresses on tenant networks do not depend on the node, so the scheduler ignores them. Before
// asks are placed, a trial withholds those that would get no addresses. Each placement then gets its
// addresses when it is proposed.

// addressState is the part of a Loop that grants addresses.
type addressState struct {
	addresses *ipam.Allocator
	// settled holds the grants whose proposals have completed. They are in the next view, or failed.
	settled []addressGrant
	// addressWaiters holds the jobs that wait for a change to a network or its ports.
	addressWaiters map[ipam.Network]map[jobKey]struct{}
}

type addressGrant struct {
	namespace string
	grant     *berthv1.AttachmentGrant
}

func newAddressState(newID func() string) addressState {
	return addressState{addresses: ipam.New(newID), addressWaiters: map[ipam.Network]map[jobKey]struct{}{}}
}

func hasAttachments(g *berthv1.Group) bool { return len(g.GetNetwork().GetAttachments()) > 0 }

// addressRequest returns the request for the first instance of an ask.
func addressRequest(spec *berthv1.Job, ask *reconcile.Ask) ipam.Request {
	r := ipam.Request{Job: cmp.Or(ask.Job, spec), Group: ask.Group, Index: ask.Index, Canary: ask.Canary}
	if ask.Incoming {
		r.Keep = ask.Previous.GetAssignment()
	}
	return r
}

// addressTrial is the result of tryAddresses. Each list holds asks.
type addressTrial struct {
	// ready asks get addresses, or were not tried.
	ready []reconcile.Ask
	// stopFirst asks get addresses once the allocations that they replace have exited.
	stopFirst []reconcile.Ask
	// waiting asks need an address of an allocation of their job that is already stopping.
	waiting []reconcile.Ask
	blocked []reconcile.Ask
	// refusals are those of the blocked asks, one per network.
	refusals []*ipam.Refusal
}

// tryAddresses classifies asks until limit instances are ready. stopping holds the allocations that
// proposals in flight stop.
func tryAddresses(a *ipam.Allocator, view *state.View, spec *berthv1.Job, asks []reconcile.Ask, limit int, stopping map[string]bool) (t addressTrial) {
	if !hasAttachments(asks[0].Group) {
		return addressTrial{ready: asks}
	}
	for i, ask := range asks {
		for ask.Count > 0 {
			if len(t.ready) >= limit {
				t.ready = append(append(t.ready, ask), asks[i+1:]...)
				return t
			}
			one, r, list := ask, addressRequest(spec, &ask), &t.ready
			one.Count = 1
			_, refusal := a.Grant(view, r)
			if refusal != nil && ask.Replaces {
				r.Leaving, list = ask.Previous.GetId(), &t.stopFirst
				_, refusal = a.Grant(view, r)
			}
			if refusal != nil {
				holder := view.AllocRow(refusal.Holder)
				if list = &t.waiting; ask.Replaces || !holder.Exists() || holder.Job() != spec.GetName() || holder.Wanted() && !stopping[refusal.Holder] {
					list = t.block(refusal)
				}
				if refusal.Exhausted && !r.Job.KeepsAddresses(r.Group) && !slices.ContainsFunc(r.Group.GetNetwork().GetAttachments(), (*berthv1.NetworkAttach).IsFixed) {
					one.Count = ask.Count // the other instances would fail too
				}
			}
			*list = append(*list, one)
			ask.Index, ask.Count = ask.Index+uint32(one.Count), ask.Count-one.Count
		}
	}
	return t
}

// block records a refusal, and returns the list for its ask.
func (t *addressTrial) block(refusal *ipam.Refusal) *[]reconcile.Ask {
	if !slices.ContainsFunc(t.refusals, func(r *ipam.Refusal) bool { return r.Network == refusal.Network }) {
		t.refusals = append(t.refusals, refusal)
	}
	return &t.blocked
}

func (t *addressTrial) allReady() bool { return len(t.stopFirst)+len(t.waiting)+len(t.blocked) == 0 }

func explainRefusals(refusals []*ipam.Refusal) *berthv1.Explanation {
	e := &berthv1.Explanation{}
	for _, r := range refusals {
		e.Remedies = append(e.Remedies, r.Reason+": "+r.Remedy)
	}
	return e
}

// with returns a copy of the set that has other asks.
func (s *askSet) with(asks []reconcile.Ask) *askSet {
	c := *s
	c.asks, c.remaining = asks, 0
	for _, a := range asks {
		c.remaining += a.Count
	}
	return &c
}

// withholdUnaddressed removes the asks that cannot get addresses now from the job's first set, or
// from its gang. It reports whether it removed any. Otherwise limit instances can be placed.
func (l *Loop) withholdUnaddressed(j *job, limit int) bool {
	w, set := j.work, j.work.asks[0]
	if set.compileErr != nil || l.paused || !w.spec.GetGang() && !hasAttachments(set.asks[0].Group) {
		return false
	}
	if set.group.Gang {
		return l.withholdGang(j)
	}
	if set.preferred != "" || set.stopsFirst {
		limit = set.remaining
	}
	t := tryAddresses(l.addresses.Trial(), l.view, w.spec, set.asks, limit, l.occupancy.stopping)
	if t.allReady() || set.stopsFirst && len(t.waiting)+len(t.blocked) == 0 {
		return false
	}
	var next []*askSet
	if len(t.ready) > 0 {
		next = append(next, set.with(t.ready))
	}
	if len(t.stopFirst) > 0 {
		stopping := set.with(t.stopFirst)
		stopping.stopsFirst = true
		next = append(next, stopping)
	}
	w.asks = append(next, w.asks[1:]...)
	w.postpone(set.with(t.waiting))
	if len(t.blocked) > 0 {
		l.waitForAddresses(j, set.with(t.blocked), t.refusals)
	}
	return true
}

// withholdGang is like withholdUnaddressed for a gang, whose members all wait if one of them must.
func (l *Loop) withholdGang(j *job) bool {
	w, trial, sets := j.work, l.addresses.Trial(), j.work.asks[:1]
	if w.spec.GetGang() {
		sets = w.asks
	}
	var refusals []*ipam.Refusal
	ready, stopping := true, true
	for _, set := range sets {
		t := tryAddresses(trial, l.view, w.spec, set.asks, set.remaining, l.occupancy.stopping)
		refusals, ready = append(refusals, t.refusals...), ready && t.allReady()
		stopping = stopping && (set.stopsFirst || set.compileErr != nil)
	}
	if ready || stopping && len(refusals) == 0 {
		return false
	}
	for _, set := range sets {
		if set.stopsFirst = len(refusals) == 0; !set.stopsFirst {
			l.waitForAddresses(j, set, refusals)
			w.asks = w.asks[1:]
		}
	}
	return true
}

// postpone drops asks that an exit of one of the job's allocations will bring back.
func (w *work) postpone(set *askSet) {
	if len(set.asks) > 0 {
		if o := w.outcomes[set.name()]; o != nil {
			o.Wanted -= min(o.GetWanted(), uint32(set.remaining))
		}
	}
}

// waitForAddresses blocks asks until one of the networks or its ports changes.
func (l *Loop) waitForAddresses(j *job, set *askSet, refusals []*ipam.Refusal) {
	set.unaddressed = true
	l.block(j, set, explainRefusals(refusals))
	for _, r := range refusals {
		if l.addressWaiters[r.Network] == nil {
			l.addressWaiters[r.Network] = map[jobKey]struct{}{}
		}
		l.addressWaiters[r.Network][j.key] = struct{}{}
	}
}
