package balancer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// urgentInterval is the minimum time between urgent reports for one service.
const urgentInterval = 500 * time.Millisecond

// traffic is what a replica has measured since its last report.
type traffic struct {
	newest *worker
	old    []*worker
	// adopt reports whether the workers were started under a previous agent, and are still unknown.
	adopt    bool
	since    time.Time
	services map[string]*serviceTraffic // "" stands for fixed addresses
	denied   map[haproxy.Denial]uint64
}

type serviceTraffic struct {
	// arrived counts a held request when it is held. Its release subtracts it, and its route adds it again.
	arrived               int64
	active, held, refused uint64
	// carried reports whether arrived started the period below zero.
	carried bool
	// needsInstance reports whether a request was held or went to a standby instance.
	needsInstance bool
	lastUrgent    time.Time
	instances     map[string]*berthv1.InstanceTraffic
}

func (t *traffic) service(name string) *serviceTraffic {
	if t.services[name] == nil {
		t.services[name] = &serviceTraffic{instances: map[string]*berthv1.InstanceTraffic{}}
	}
	return t.services[name]
}

func (s *serviceTraffic) instance(allocID string) *berthv1.InstanceTraffic {
	if s.instances[allocID] == nil {
		s.instances[allocID] = &berthv1.InstanceTraffic{AllocId: allocID}
	}
	return s.instances[allocID]
}

// servicesOf returns the services that can get a route's requests.
func servicesOf(b haproxy.Backend) (names []string) {
	for _, to := range traffickind.RouteBackends(b.Route) {
		if to.GetWeight() > 0 && !slices.Contains(names, to.GetService()) {
			names = append(names, to.GetService())
		}
	}
	return names
}

// increase returns the increase of a counter.
func increase(before, now uint64) uint64 { return now - min(before, now) }

// count adds the difference between a worker's last sample and a new one.
func (r *replica) count(w *worker, stats map[haproxy.Key]haproxy.Stat) {
	for key, now := range stats {
		before := w.stats[key]
		if server, ok := w.servers[key.Server]; ok {
			r.countServer(server, w.backends[key.Proxy].HTTP, before, now)
		} else if listener, ok := w.listeners[key.Proxy]; ok {
			r.metrics.connections.WithLabelValues(r.labels(listener)...).Add(float64(increase(before.Started, now.Started)))
			for class, n := range now.Responses {
				if n = increase(before.Responses[class], n); n > 0 {
					r.metrics.responses.WithLabelValues(r.labels(listener, fmt.Sprint(class+1, "xx"))...).Add(float64(n))
				}
			}
		}
	}
	for _, b := range w.backends {
		r.countOffered(b, w.stats, stats)
		var held, released uint64
		if key := (haproxy.Key{Proxy: b.HoldName(), Server: haproxy.BackendRow}); stats[key].Started > 0 {
			held = increase(w.stats[key].Started, stats[key].Started)
			key.Server = haproxy.HandOverServer
			released = increase(w.stats[key].Started, stats[key].Started)
		}
		for _, name := range servicesOf(b) {
			s := r.service(name)
			s.arrived += int64(held) - int64(released)
			s.needsInstance = s.needsInstance || held > 0
		}
	}
}

// countOffered adds the requests that arrived at a route, whether they were forwarded, wait in its queue or timed
// out there. Those above rate_limit do not count, because more instances would not serve them.
func (r *replica) countOffered(b haproxy.Backend, before, now map[haproxy.Key]haproxy.Stat) {
	row := haproxy.Key{Proxy: b.Name, Server: haproxy.BackendRow}
	offered := increase(increase(before[row].Denied, before[row].Started), increase(now[row].Denied, now[row].Started))
	if offered == 0 {
		return
	}
	// Services share the requests as they share the forwarded ones, or else by weight.
	forwarded, weights := map[string]uint64{}, map[string]uint64{}
	for _, s := range b.Servers {
		key := haproxy.Key{Proxy: b.Name, Server: s.Name}
		forwarded[s.Service] += increase(before[key].Started, now[key].Started)
		weights[s.Service] += uint64(s.Weight)
	}
	routed := map[string]uint64{} // for a route that has just lost its last server
	for _, name := range servicesOf(b) {
		routed[name] = 1
	}
	for name, n := range apportion(offered, forwarded, weights, routed) {
		r.service(name).arrived += int64(n)
	}
}

// apportion divides n in proportion to the first set of shares that are not all zero.
func apportion(n uint64, candidates ...map[string]uint64) map[string]uint64 {
	for _, shares := range candidates {
		var total uint64
		for _, share := range shares {
			total += share
		}
		if total == 0 {
			continue
		}
		parts := map[string]uint64{}
		for name, share := range shares { // the random order spreads the rounding
			if share > 0 {
				parts[name] = (n*share + total/2) / total
				n, total = n-parts[name], total-share
			}
		}
		return parts
	}
	return nil
}

// countStatuses adds the refusals and the failed gRPC calls since a worker's last sample.
func (r *replica) countStatuses(ctx context.Context, w *worker) {
	counts, err := r.client.Statuses(ctx, w.pid, slices.Collect(maps.Values(w.backends)))
	if err != nil { // the next sample includes them
		return
	}
	for key, n := range counts {
		if before := w.statuses[key]; before <= n {
			n -= before
		}
		switch server, ok := w.servers[key.Server]; {
		case !ok || n == 0 || w.adopted:
		case key.Refused:
			r.service(server.Service).refused += n
		default:
			r.service(server.Service).instance(server.AllocID).Errors += n
		}
	}
	w.statuses = counts
}

func (r *replica) countServer(server haproxy.Server, http bool, before, now haproxy.Stat) {
	s := r.service(server.Service)
	started := increase(before.Started, now.Started)
	s.needsInstance = s.needsInstance || server.Standby && started > 0

	count := func(code string, n uint64) uint64 {
		if n > 0 {
			r.metrics.requests.WithLabelValues(r.labels(server.Service, code)...).Add(float64(n))
		}
		return n
	}
	failed := count("error", increase(before.Failed, now.Failed))
	finished := failed
	if http {
		for class, n := range now.Responses {
			finished += count(fmt.Sprint(class+1, "xx"), increase(before.Responses[class], n))
		}
	} else {
		closed := func(s haproxy.Stat) uint64 { return increase(s.Active, s.Started) }
		finished += count("tcp", increase(failed, increase(closed(before), closed(now))))
	}
	if finished == 0 {
		return
	}
	latency := time.Duration(finished) * now.ResponseTime
	r.metrics.latency.WithLabelValues(r.labels(server.Service)...).Add(latency.Seconds())
	i := s.instance(server.AllocID)
	i.Requests += finished
	i.Errors += failed + increase(before.Responses[4], now.Responses[4])
	i.Latency = durationpb.New(i.GetLatency().AsDuration() + latency)
}

// measure sets the numbers of active and held requests from the workers' last samples.
func (r *replica) measure() {
	for _, s := range r.services {
		s.active, s.held = 0, 0
		for _, i := range s.instances {
			i.Active = 0
		}
	}
	for _, w := range r.workers() {
		for key, stat := range w.stats {
			if server, ok := w.servers[key.Server]; ok && stat.Active+stat.Queued > 0 {
				s := r.service(server.Service)
				s.active += stat.Active + stat.Queued
				s.instance(server.AllocID).Active += uint32(stat.Active + stat.Queued)
			}
		}
		for _, b := range w.backends {
			row := func(proxy, server string) haproxy.Stat { return w.stats[haproxy.Key{Proxy: proxy, Server: server}] }
			held := increase(row(b.HoldName(), haproxy.HandOverServer).Active, row(b.HoldName(), haproxy.BackendRow).Active)
			services := servicesOf(b)
			for _, name := range services {
				n := uint64(len(services))
				r.service(name).held += held
				r.service(name).active += held + (row(b.Name, haproxy.BackendRow).Queued+n-1)/n
			}
		}
	}
	for name, s := range r.services {
		r.metrics.active.WithLabelValues(r.labels(name)...).Set(float64(s.active))
		r.metrics.held.WithLabelValues(r.labels(name)...).Set(float64(s.held))
	}
}

func (s *serviceTraffic) urgent() bool {
	return s.needsInstance && (s.arrived > 0 || s.active > 0) && time.Since(s.lastUrgent) >= urgentInterval
}

// urgent reports whether the next report should start or wake an instance without delay.
func (t *traffic) urgent() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(t.services)), (*serviceTraffic).urgent)
}

// report submits the traffic of every routed service, and starts a new period.
func (r *replica) report() {
	report, urgent, now := &berthv1.UsageReport{}, r.urgent(), time.Now()
	routed := traffickind.RoutedServices(r.accepted.Spec)
	for _, name := range routed {
		s := r.service(name)
		t := &berthv1.ServiceTraffic{
			ReplicaId: r.id, Period: durationpb.New(now.Sub(r.since)),
			Requests: uint64(max(0, s.arrived)), Active: uint32(s.active), Held: uint32(s.held), Refused: s.refused,
		}
		if t.Namespace, t.Service = r.splitService(name); !r.isSidecar() {
			t.LoadBalancer = r.name
		}
		for _, id := range slices.Sorted(maps.Keys(s.instances)) {
			t.Instances = append(t.Instances, s.instances[id])
		}
		report.Traffic = append(report.Traffic, t)
	}
	for _, s := range r.services {
		if s.urgent() {
			s.lastUrgent = now
		}
		// A released request may reach its instance only after this sample.
		if s.carried = s.arrived < 0 && !s.carried; !s.carried {
			s.arrived = 0
		}
		s.needsInstance, s.refused = false, 0
		clear(s.instances)
	}
	r.reportMesh(report)
	if r.since = now; len(routed)+len(report.GetDenied()) > 0 {
		r.m.cfg.Submit(report, urgent)
	}
}
