package power

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/capacity"
	"github.com/berthd/berth/server/internal/fleet/outage"
	"github.com/berthd/berth/server/internal/metal"
)

// memory is what a pool keeps between the rounds of one term.
type memory struct {
	// report is replaced, never changed, because the API reads copies of it.
	report
	firstRound time.Time
	// neededSince is when the pool began to want more hosts, or zero.
	neededSince time.Time
	// contentTime and contentRevision are when a simulation last found that the pool wants no more hosts.
	contentTime     time.Time
	contentRevision uint64
	// spare lists the hosts that the pool can do without together, oldest first.
	spare []spareHost
	// refused holds the latest reason why a simulation kept a host on, by node ID.
	refused map[string]refusal
	// nextSurvey and nextMargin pace the simulations that fail every host.
	nextSurvey, nextMargin time.Time
}

// report is what a round has found out for the status.
type report struct {
	// paused is why no host is given up or borrowed now, or "".
	paused string
	// reasons says why each host stays on, by node ID.
	reasons map[string]string
}

// round is one reconciliation of a pool, on one view.
type round struct {
	*Service
	*memory

	pool, owner string
	view        *state.View
	now         time.Time
	resource    *berthv1.Resource
	policy      *berthv1.NodePoolPolicy
	record      *record
	// hosts are the pool's nodes, and any others that it holds, by name.
	hosts    []*berthv1.Node
	machines map[string][]*berthv1.Machine // by host name
	// requests holds the reasons for which hosts must be on regardless of their use, by node ID.
	requests map[string]string
	// These cost a call or a pass over the state, and most rounds need none of them.
	raft     func() (*berthv1.GetRaftResponse, error)
	losses   func() *capacity.Simulation
	gateways func() map[string]bool
	// wakes counts the hosts that were powered on in the last minute.
	wakes int
	// acted is set once the round has made its view outdated.
	acted bool
}

// newRound returns nil if the pool has nothing to manage.
func (s *Service) newRound(ctx context.Context, pool string, m *memory) *round {
	view := s.Store.View()
	r := &round{Service: s, memory: m, pool: pool, owner: ownerPrefix + pool, view: view, now: time.Now(), record: loadRecord(view, pool)}
	if r.resource, r.policy = policyOf(view, pool); r.policy == nil && r.record.revision == 0 {
		return nil
	}
	r.hosts, r.machines = hostsOf(view, pool), metal.MachinesByHost(view)
	r.raft = sync.OnceValues(func() (*berthv1.GetRaftResponse, error) { return s.Core.RaftStatus(ctx) })
	r.losses = sync.OnceValue(func() *capacity.Simulation { return s.Capacity.Simulate(ctx, view) })
	r.gateways = sync.OnceValue(func() map[string]bool { return s.Gateways(view) })
	for _, e := range r.record.GetEvents() {
		if e.GetAction() == "borrow" && r.since(e.GetTime()) < time.Minute {
			r.wakes++
		}
	}
	for _, n := range r.hosts {
		if p := n.GetHold().GetPower(); p.GetPhase() == berthv1.HostPower_waking && r.since(p.GetSince()) < time.Minute {
			r.wakes++
		}
	}
	return r
}

func hostsOf(view *state.View, pool string) (hosts []*berthv1.Node) {
	for n := range view.Nodes("") {
		if !n.IsMachine() && cmp.Or(holder(n), n.GetPool(), "default") == pool {
			hosts = append(hosts, n)
		}
	}
	slices.SortStableFunc(hosts, func(a, b *berthv1.Node) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return hosts
}

func (r *round) since(t interface{ AsTime() time.Time }) time.Duration { return r.now.Sub(t.AsTime()) }

// run advances what has begun, and then starts hosts or gives one up. It returns the time until the next round.
func (r *round) run(ctx context.Context) (time.Duration, error) {
	r.paused, r.requests = pauseReason(r.view, r.now), r.findRequests()
	var errs []error
	held, again := false, tick
	for _, n := range r.hosts {
		if p := n.GetHold().GetPower(); p != nil {
			held, errs = true, append(errs, r.advance(ctx, n))
			if p.GetPhase() != berthv1.HostPower_off && p.GetPhase() != berthv1.HostPower_failed {
				again = busyTick
			}
		} else if !r.frozen() {
			errs = append(errs, r.recoverRestored(ctx, n))
		}
	}
	for _, loan := range slices.Clone(r.record.GetLoans()) {
		errs = append(errs, r.advanceLoan(ctx, loan))
	}
	switch {
	case r.acted:
	case r.policy == nil && !held && len(r.record.GetLoans()) == 0:
		errs = append(errs, r.record.delete(ctx, r.Leader()))
	case r.frozen():
		r.spare, r.neededSince = nil, time.Time{}
	default:
		errs = append(errs, r.adjust(ctx))
	}
	if r.acted || !r.neededSince.IsZero() {
		again = busyTick
	}
	return again, errors.Join(errs...)
}

// adjust starts the hosts that the pool needs. If it needs none, adjust gives up one.
func (r *round) adjust(ctx context.Context) error {
	var failure error
	check := sync.OnceValue(func() *plan.Check { return plan.NewCheck(r.view, r.now).Measure(r.Telemetry).Recover(false) })
	p := planner{coming: r.coming(), simulate: func(s scenario) (f forecast) {
		if failure == nil {
			f, failure = simulate(ctx, check(), r.view, s)
		}
		return f
	}}
	wanted, reasons := r.wanted(p)
	if failure != nil {
		r.contentRevision = 0
		return failure
	}
	if len(wanted) > 0 {
		r.spare = nil
		return r.grow(ctx, wanted, reasons)
	}
	if r.neededSince = (time.Time{}); r.paused != "" {
		r.spare = nil
		return nil
	}
	if n := r.leaving(); n.GetDrain().GetDoneTime() != nil {
		return r.stop(ctx, n)
	}
	due := r.survey(p)
	if failure != nil {
		r.spare = nil
	}
	if failure != nil || due == nil {
		return failure
	}
	return r.startDrain(ctx, due)
}

// frozen reports whether the pool wakes no host either. A mass outage does not freeze it, because the lost work needs hosts.
func (r *round) frozen() bool { return r.view.SchedulerConfig().GetPaused() }

// pauseReason returns report.paused.
func pauseReason(view *state.View, now time.Time) string {
	var pacer outage.Pacer
	for n := range view.Nodes("") {
		pacer.Track(nil, n)
	}
	switch pacer.Update(now); {
	case view.SchedulerConfig().GetPaused():
		return "the scheduler is paused"
	case pacer.Active():
		return "many nodes went silent at once, so hosts are only woken"
	}
	return ""
}

// note stores the record with a new event.
func (r *round) note(ctx context.Context, host, action, reason string) error {
	r.acted = true
	r.Log.Info("adjusting the hosts of a node pool", "pool", r.pool, "host", host, "action", action, "reason", reason)
	r.record.addEvent(r.now, host, action, reason)
	return r.record.save(ctx, r.Leader())
}
