package telemetry

import (
	"context"
	"maps"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// rateWindow is the time over which the request rate and the concurrency are averaged.
	rateWindow = 15 * time.Second
	// trafficTimeout is how long a replica's report is current.
	trafficTimeout = 20 * time.Second
	// silenceRetention is how long a replica is remembered after its last report.
	silenceRetention = 10 * time.Minute
	// maxIntervals limits the reports that are kept per replica and service.
	maxIntervals = 32
	// maxServices limits the services with traffic data.
	maxServices = 20_000
	// instanceRetention is how long the counters of an instance outlive its last request.
	instanceRetention = time.Hour
)

// Service identifies a service.
type Service struct{ Namespace, Name string }

type service struct {
	history     history
	lastRequest time.Time // of the last report with a new, active or held request
	replicas    map[state.AllocID]*replica
	instances   map[string]*counter
}

// prune deletes expired data, and reports whether none is left.
func (v *service) prune(now time.Time) bool {
	maps.DeleteFunc(v.replicas, func(_ state.AllocID, r *replica) bool { return r.age(now) > silenceRetention })
	maps.DeleteFunc(v.instances, func(_ string, c *counter) bool { return now.Sub(c.last) > instanceRetention })
	return now.Sub(v.history.last) > idleRetention
}

// runsReplica reports whether a node runs the replica that a report names.
func runsReplica(view *state.View, node string, row *state.AllocRow, t *berthv1.ServiceTraffic) bool {
	return row.Exists() && row.NodeID() == node && !row.Ended() && row.Namespace() == t.GetNamespace() &&
		view.Job(row.Namespace(), row.Job()).GetOwner() == "load_balancer/"+t.GetLoadBalancer()
}

// recordTraffic returns the services that may need an instance now.
func (s *Store) recordTraffic(view *state.View, r *berthv1.UsageReport, now time.Time) (demand []Service) {
	for _, t := range r.GetTraffic() {
		row, key := view.AllocRow(t.GetReplicaId()), Service{t.GetNamespace(), t.GetService()}
		v := s.services[key]
		if !runsReplica(view, r.GetNodeId(), &row, t) && !runsSidecar(view, r.GetNodeId(), &row, t) || v == nil && len(s.services) >= maxServices {
			continue
		}
		s.recordCalls(view, &row, t, now)
		if excludes(view, key, row.Namespace()) {
			continue
		}
		if v == nil {
			v = &service{replicas: map[state.AllocID]*replica{}, instances: map[string]*counter{}}
			s.services[key] = v
		}
		if t.GetRequests() > 0 || t.GetActive() > 0 || t.GetHeld() > 0 {
			if r.GetUrgent() || t.GetHeld() > 0 || now.Sub(v.lastRequest) > trafficTimeout {
				demand = append(demand, key)
			}
			v.lastRequest = now
		}
		v.record(view, row.ID(), t, now)
	}
	return demand
}

func (v *service) record(view *state.View, id state.AllocID, t *berthv1.ServiceTraffic, now time.Time) {
	period := max(t.GetPeriod().AsDuration(), time.Millisecond)
	r := v.replicas[id]
	if r == nil {
		r = &replica{active: map[string]uint32{}}
		v.replicas[id] = r
	}
	if len(r.intervals) == maxIntervals {
		r.intervals = slices.Delete(r.intervals, 0, 1)
	}
	r.intervals, r.held = append(r.intervals, interval{now, period, t.GetRequests(), t.GetRefused(), t.GetActive()}), t.GetHeld()
	clear(r.active)
	period = min(period, maxPeriod)
	var total Counts
	for _, in := range t.GetInstances() {
		counts := Counts{in.GetRequests(), in.GetErrors(), max(0, in.GetLatency().AsDuration())}
		total = total.Plus(counts)
		if row := view.AllocRow(in.GetAllocId()); !row.Exists() || row.Namespace() != t.GetNamespace() {
			continue
		}
		if in.GetActive() > 0 {
			r.active[in.GetAllocId()] = in.GetActive()
		}
		if counts == (Counts{}) {
			continue
		}
		c := v.instances[in.GetAllocId()]
		if c == nil {
			c = &counter{}
			v.instances[in.GetAllocId()] = c
		}
		c.add(now, counts)
	}
	seconds := float32(period.Seconds())
	v.history.add(now, period, bucket{sums: [sumCount]float32{
		sumReporters: 1, sumRequests: float32(t.GetRequests()) / seconds, sumFinished: float32(total.Requests) / seconds,
		sumErrors: float32(total.Errors) / seconds, sumLatency: float32(total.Latency.Seconds()) / seconds,
	}})
}

// Traffic is the sum of a service's finished requests.
type Traffic struct {
	Total Counts
	// Instances is keyed by allocation ID, and omits instances without requests.
	Instances map[string]Counts
}

// TrafficSince sums the reports that arrived after since. It may omit the oldest of them, but never
// includes an earlier one. A new leader has only the reports of its own term. known is false if no
// replica currently reports on the service.
func (s *Store) TrafficSince(key Service, since, now time.Time) (t Traffic, known bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	v := s.services[key]
	if v == nil {
		return Traffic{}, false
	}
	t.Instances = map[string]Counts{}
	for id, c := range v.instances {
		if counts := c.since(since); counts != (Counts{}) {
			t.Instances[id], t.Total = counts, t.Total.Plus(counts)
		}
	}
	return t, now.Sub(v.history.last) <= trafficTimeout
}

// WatchDemand calls notify, until ctx is cancelled, for each service that has an urgent report, held
// requests, or its first request after a pause. notify must not block.
func (s *Store) WatchDemand(ctx context.Context, notify func(Service)) {
	s.mu.Lock()
	s.onDemand = append(slices.Clip(s.onDemand), &notify)
	s.mu.Unlock()
	<-ctx.Done()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onDemand = slices.DeleteFunc(slices.Clone(s.onDemand), func(f *func(Service)) bool { return f == &notify })
}
