// Package telemetry holds measured usage. The leader's memory has the latest sample of each allocation and the
// recent traffic through load balancers and sidecars. Every server's archive has a year of history per node,
// group, service and volume (docs/develop/design/state.md).
//
// Only the archive is replicated, so a new leader has no current values, and callers must treat missing data as
// unknown. Reports are dated by their arrival, so the nodes' clocks do not matter. A node can report
// only on allocations that it runs. Package dispatch writes; the autoscaler, the canary analysis and
// the API read.
package telemetry

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// maxPeriod limits the time that one report may claim to cover.
	maxPeriod = 2 * time.Minute
	// stalePeriods is the number of sampling intervals for which a sample is current.
	stalePeriods = 3
	// maxGroups limits the groups with a history, and the volumes. Further groups have only their latest samples.
	maxGroups = 20_000
	// pruneInterval is how often expired data is deleted.
	pruneInterval = time.Minute
	// idleRetention is how long a series stays in memory after its last report.
	idleRetention = day
)

// Group identifies a group of a job.
type Group struct{ Namespace, Job, Name string }

// Sample is the latest measurement of an allocation.
type Sample struct {
	CPUMilli, MemoryMiB uint32
	// GPUPercent is negative if it is unknown.
	GPUPercent int16
	Standby    bool
	// GPUIdle is the length of the consecutive reports, up to this one, in which GPUPercent was 0.
	GPUIdle time.Duration
	// Uptime is how long the tasks had been running when the measurement began.
	Uptime time.Duration

	expires int64 // Unix time in ns
}

// Store holds the measurements. It is safe for concurrent use.
type Store struct {
	// writer keeps Run from saving to the archive, or replacing it, during a pull. A step that is saved before a
	// peer's fuller version arrives would be overwritten. It is locked before archiveMu. It is a channel with capacity 1
	// because a pull holds it while it waits for a peer, and virtual time stops while a goroutine waits for a mutex.
	writer chan struct{}
	// saveFrom is the Unix time in ns before which Run does not save, for the same reason.
	saveFrom atomic.Int64
	// archiveMu guards archive, which is nil unless Run has opened it. It is locked before mu. A save holds it
	// exclusively, so that readers see each measurement once.
	archiveMu  sync.RWMutex
	archive    *archive
	archiveErr atomic.Pointer[error]
	behind     chan struct{} // capacity 1

	mu       sync.RWMutex
	allocs   map[state.AllocID]Sample
	nodes    map[string]*nodeHistory
	groups   map[Group]*history
	services map[Service]*service
	volumes  map[string]*history // by series
	calls    map[edge]*calls
	offers   map[string]offer  // by node ID
	memory   map[string]memory // by node ID
	onDemand []*func(Service)  // replaced on each change
}

// New returns an empty store.
func New() *Store {
	s := &Store{behind: make(chan struct{}, 1), writer: make(chan struct{}, 1)}
	s.reset()
	return s
}

func (s *Store) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.allocs, s.nodes = map[state.AllocID]Sample{}, map[string]*nodeHistory{}
	s.groups, s.services = map[Group]*history{}, map[Service]*service{}
	s.offers, s.calls, s.volumes = map[string]offer{}, map[edge]*calls{}, map[string]*history{}
	s.memory = map[string]memory{}
}

// Lead deletes expired data until ctx is cancelled, and then saves the history and empties the memory.
func (s *Store) Lead(ctx context.Context) {
	defer s.reset()
	s.saveFrom.Store(time.Now().Add(catchUpTime).UnixNano())
	wake.Signal(s.behind) // a follower may have copied more from the last leader
	tick := time.NewTicker(pruneInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			_ = s.save(time.Now()) // a failure leaves a gap of at most a minute
			return
		case now := <-tick.C:
			s.prune(now)
		}
	}
}

func (s *Store) prune(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.allocs, func(_ state.AllocID, a Sample) bool { return a.expires < now.UnixNano() })
	maps.DeleteFunc(s.nodes, func(_ string, h *nodeHistory) bool { return now.Sub(h.last) > idleRetention })
	keep := idleRetention
	if len(s.groups) > maxGroups*9/10 { // finished jobs yield to running ones
		keep = maxPeriod
	}
	maps.DeleteFunc(s.groups, func(_ Group, h *history) bool { return now.Sub(h.last) > keep })
	maps.DeleteFunc(s.services, func(_ Service, v *service) bool { return v.prune(now) })
	maps.DeleteFunc(s.volumes, func(_ string, h *history) bool { return now.Sub(h.last) > 2*maxPeriod })
	maps.DeleteFunc(s.calls, func(_ edge, c *calls) bool { return now.Sub(c.last) > CallRetention })
	maps.DeleteFunc(s.offers, func(_ string, o offer) bool { return o.expires.Before(now) })
	maps.DeleteFunc(s.memory, func(_ string, m memory) bool { return m.expired(now) })
}

// Record stores reports that arrived at now. It ignores the parts that a node may not report.
func (s *Store) Record(view *state.View, now time.Time, reports ...*berthv1.UsageReport) {
	var demand []Service
	s.mu.Lock()
	for _, r := range reports {
		if period := r.GetPeriod().AsDuration(); period > 0 && period <= maxPeriod {
			s.recordNode(r, now, period)
			s.recordAllocs(view, r, now, period)
		}
		s.recordOffer(r, now)
		s.recordMemory(r, now)
		s.recordDenied(view, r, now)
		demand = append(demand, s.recordTraffic(view, r, now)...)
	}
	watchers := s.onDemand
	s.mu.Unlock()
	for _, key := range demand {
		for _, notify := range watchers {
			(*notify)(key)
		}
	}
}

func (s *Store) recordNode(r *berthv1.UsageReport, now time.Time, period time.Duration) {
	n := r.GetNode()
	if n == nil {
		return
	}
	h := s.nodes[r.GetNodeId()]
	if h == nil {
		h = &nodeHistory{first: now.Add(-period)}
		s.nodes[r.GetNodeId()] = h
	}
	h.latest, h.expires = Use{float64(n.GetCpuMilli()), float64(n.GetMemoryMib())}, now.Add(stalePeriods*period)
	values := bucket{sums: [sumCount]float32{sumReporters: 1, sumCPU: float32(n.GetCpuMilli()), sumMemory: float32(n.GetMemoryMib())}}
	h.recent.add(now, h.last, period, values)
	h.add(now, period, values)
}

// recordAllocs walks the node's allocations, which is several times faster than finding each by its ID.
func (s *Store) recordAllocs(view *state.View, r *berthv1.UsageReport, now time.Time, period time.Duration) {
	if len(r.GetAllocs()) == 0 {
		return
	}
	samples := make(map[state.AllocID]*berthv1.AllocSample, len(r.GetAllocs()))
	for _, sample := range r.GetAllocs() {
		if id, ok := state.ParseAllocID(sample.GetAllocId()); ok {
			samples[id] = sample
		}
	}
	for row := range view.AllocRowsByNode(r.GetNodeId()) {
		if sample := samples[row.ID()]; sample != nil && !row.Ended() {
			s.recordAlloc(view, row, sample, now, period)
		}
	}
}

func (s *Store) recordAlloc(view *state.View, row *state.AllocRow, a *berthv1.AllocSample, now time.Time, period time.Duration) {
	sample := Sample{
		CPUMilli: a.GetCpuMilli(), MemoryMiB: uint32(min(a.GetMemoryMib(), 1<<31)), GPUPercent: -1, Standby: a.GetStandby(),
		Uptime: time.Duration(a.GetUptimeSeconds()) * time.Second, expires: now.Add(stalePeriods * period).UnixNano(),
	}
	b := bucket{peakMemory: sample.MemoryMiB, sums: [sumCount]float32{sumReporters: 1, sumCPU: float32(sample.CPUMilli), sumMemory: float32(sample.MemoryMiB)}}
	if a.GpuPercent != nil {
		sample.GPUPercent = int16(min(a.GetGpuPercent(), 100))
		b.sums[sumGPU], b.sums[sumGPUReporters] = float32(sample.GPUPercent), 1
	}
	previous, seen := s.allocs[row.ID()]
	if sample.GPUPercent == 0 && !sample.Standby {
		sample.GPUIdle = period
		if seen && previous.expires >= now.UnixNano() && sample.Uptime >= previous.Uptime { // no gap, and no restart
			sample.GPUIdle += previous.GPUIdle
		}
	}
	s.allocs[row.ID()] = sample
	if sample.Standby {
		return
	}
	key := Group{row.Namespace(), row.Job(), row.Group()}
	h := s.groups[key]
	if h == nil && len(s.groups) >= maxGroups {
		return
	}
	if h == nil || !seen { // a job does not inherit the history of a purged job with its name
		if created := view.Job(key.Namespace, key.Job).GetCreateRevision(); h == nil || h.jobCreated != created {
			h = &history{jobCreated: created}
			s.groups[key] = h
		}
	}
	h.add(now, period, b)
}

// Alloc returns an allocation's latest sample, and false if it has no current one.
func (s *Store) Alloc(id state.AllocID, now time.Time) (Sample, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	sample, ok := s.allocs[id]
	return sample, ok && sample.expires >= now.UnixNano()
}
