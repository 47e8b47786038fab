package capacity

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// costShare limits checks to one part in this many of one core, after a burst.
	costShare = 50
	burst     = 500 * time.Millisecond
	// settleTime is how long changes gather before a check that no caller has asked for.
	settleTime = time.Minute
	// patience is how long a caller waits for a new result if there is an older one.
	patience = 2 * time.Second
)

// topics are the tables on which a result depends.
var topics = []state.Topic{
	{Table: state.TableNodes}, {Table: state.TableAllocs}, {Table: state.TableJobs}, {Table: state.TableVolumes},
	{Table: state.TableResources}, {Table: state.TableNamespaces}, {Table: state.TableReservations}, {Table: state.TableConfig},
}

// Result is the answer for all hosts and racks of one state. It is shared, and must not be modified.
type Result struct {
	// Failures has the hosts and then the racks, without explanations.
	Failures []*Failure
	Time     time.Time
	Revision uint64

	cost time.Duration
	// voters identifies the servers' status, which is not part of the state.
	voters []string
}

// Service is the leader's failure check.
type Service struct {
	berthv1.UnimplementedCapacityServiceServer
	// Sources and Sample must be set before the service is used.
	Sources []feature.LossSource
	Sample  Sampler

	h *feature.Host
	// questions admits one simulation for a caller at a time, because each copies the cluster.
	questions chan struct{}

	mu     sync.Mutex
	latest *Result
	// err is why the last check has failed.
	err error
	// done is closed when the next check ends, which is in progress if running is set.
	done    chan struct{}
	running bool
	// rested is when the checks so far have been paid for.
	rested time.Time
}

// New returns the service, and starts nothing.
func New(h *feature.Host) *Service {
	return &Service{h: h, questions: make(chan struct{}, 1), done: make(chan struct{})}
}

// Simulate returns a simulation of a state with the servers' current status.
func (s *Service) Simulate(ctx context.Context, view *state.View) *Simulation {
	return s.simulate(view, time.Now(), s.raft(ctx))
}

func (s *Service) simulate(view *state.View, now time.Time, raft *berthv1.GetRaftResponse) *Simulation {
	sim := NewSimulation(view, now, raft, s.Sources)
	sim.measured, sim.leads = s.h.Telemetry, true
	return sim
}

// overcommits reports whether a result depends on measured memory, which changes without the state.
func overcommits(view *state.View) bool {
	for r := range view.Resources(fleetkind.NodePool.Name, "") {
		if fleetkind.MemoryRatio(view.Resource, r.GetName()) > 1 {
			return true
		}
	}
	return false
}

// raft returns the Raft status, or nil, which makes the quorum unknown.
func (s *Service) raft(ctx context.Context) *berthv1.GetRaftResponse {
	raft, err := s.h.Core.RaftStatus(ctx)
	if err != nil {
		return nil
	}
	return raft
}

// newest returns the newest result, or nil.
func (s *Service) newest() *Result {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest
}

// Run checks the cluster after changes, until ctx is cancelled.
func (s *Service) Run(ctx context.Context) {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.latest = nil
	}()
	for delay.Sleep(ctx, max(settleTime, s.restLeft())) == nil {
		watch := s.h.Store.Watch(topics...)
		if s.h.Store.NodeCount() < 2 || s.refresh(ctx) && !overcommits(s.h.Store.View()) { // a single host has no margin to lose
			select {
			case <-ctx.Done():
			case <-watch.C:
			}
		}
		watch.Close()
	}
}

// restLeft returns how long the next check must wait.
func (s *Service) restLeft() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Until(s.rested.Add(-costShare * burst))
}

// refresh starts a check if the result is out of date and the pace allows one, and waits for it. It reports whether
// the result now covers the state at the time of the call.
func (s *Service) refresh(ctx context.Context) bool {
	revision, raft := s.h.Store.Revision(), s.raft(ctx)
	measured, start := overcommits(s.h.Store.View()), time.Now()
	current := func(r *Result) bool {
		return r != nil && r.Revision >= revision && slices.Equal(r.voters, votersOf(raft)) && !(measured && start.Sub(r.Time) >= settleTime)
	}
	if current(s.newest()) {
		return true
	}
	done := s.start(raft, s.restLeft() <= 0)
	if done == nil {
		return false
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
	return current(s.newest())
}

// start returns the channel of the check in progress, or nil. It first starts one if the service has rested, or for
// the first result of a term.
func (s *Service) start(raft *berthv1.GetRaftResponse, rested bool) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.running && (rested || s.latest == nil && s.err == nil) {
		s.running = s.h.Go(func() { s.check(raft) }) // other callers wait for it too
	}
	if !s.running {
		return nil
	}
	return s.done
}

func (s *Service) check(raft *berthv1.GetRaftResponse) {
	view := s.h.Store.View()
	next := &Result{Time: time.Now(), Revision: view.Revision(), voters: votersOf(raft)}
	var err error
	panicked := panics.Catch(s.h.Log, panics.Scheduler, func() {
		sim := s.simulate(view, next.Time, raft)
		next.Failures, err = sim.Fail(s.h.Lifetime, slices.Concat(sim.Hosts(), sim.Racks())...)
	})
	for _, f := range next.Failures {
		for _, impact := range f.GetImpacts() {
			impact.Explanation = nil
		}
	}
	next.cost = time.Since(next.Time)

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err = errors.Join(panicked, err); s.err == nil {
		s.latest = next
	}
	if s.rested.Before(next.Time) {
		s.rested = next.Time
	}
	close(s.done)
	s.rested, s.running, s.done = s.rested.Add(costShare*next.cost), false, make(chan struct{})
}

// current returns the newest result, which may be nil, whether the state has changed since, and why the last check
// has failed. If there is a result, it waits only briefly for a newer one.
func (s *Service) current(ctx context.Context) (r *Result, outdated bool, err error) {
	if s.newest() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	outdated = !s.refresh(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest, outdated, s.err
}

// votersOf returns the IDs of the voters, and again those that are available.
func votersOf(raft *berthv1.GetRaftResponse) (ids []string) {
	for _, p := range raft.GetPeers() {
		if p.GetVoter() {
			if ids = append(ids, p.GetId()); available(p) {
				ids = append(ids, p.GetId())
			}
		}
	}
	return ids
}
