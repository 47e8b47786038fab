package autoscale

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/times"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

const (
	// shareWindow is the time over which a group's share of a service's requests is measured.
	shareWindow = 30 * time.Second
	// maxCachedRoutes limits routeCache, which is cleared when it is full.
	maxCachedRoutes = 10_000
)

// routeCache holds the services of load balancers, because decoding a spec is slow.
type routeCache struct {
	mu       sync.Mutex
	services map[routeKey][]string
}

type routeKey struct {
	namespace, name string
	specRevision    uint64
}

func (c *routeCache) routes(lb *berthv1.Resource, service string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := routeKey{lb.GetNamespace(), lb.GetName(), lb.GetSpecRevision()}
	services, ok := c.services[key]
	if !ok {
		if c.services == nil || len(c.services) >= maxCachedRoutes {
			c.services = map[routeKey][]string{}
		}
		services = traffickind.RoutedServices(traffickind.LoadBalancer.Spec(lb))
		c.services[key] = services
	}
	return slices.Contains(services, service)
}

// traffic is the load on a group's services.
type traffic struct {
	routed bool
	// peered is set if other clusters may call a service without a load balancer. Their calls wake nothing.
	peered bool
	// rate is in requests per second. Both numbers are nil if they are unknown.
	rate, concurrency *float64
	missing           string
	lastRequest       time.Time
}

func serviceNames(g *berthv1.Group) (names []string) {
	for _, s := range g.GetServices() {
		names = append(names, s.GetName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Demand summarizes the requests to groups through load balancers and the mesh.
type Demand struct {
	// Routed is set if such requests can arrive, and Unknown if some of them may be unreported.
	Routed, Unknown bool
	// Last is the time of the latest request, or zero.
	Last time.Time
	// Rate is in requests per second.
	Rate float64
}

// Plus returns the demand for the groups of both operands.
func (d Demand) Plus(o Demand) Demand {
	return Demand{d.Routed || o.Routed, d.Unknown || o.Unknown, times.Later(d.Last, o.Last), d.Rate + o.Rate}
}

// Demand returns the demand for any group, whether or not it is autoscaled.
func (a *Autoscaler) Demand(view *state.View, job *berthv1.Job, g *berthv1.Group, now time.Time) Demand {
	t := a.traffic(view, job, g, now, true)
	d := Demand{Routed: t.routed, Unknown: t.routed && t.missing != "", Last: t.lastRequest}
	if t.rate != nil {
		d.Rate = *t.rate
	}
	return d
}

// traffic measures a group's services. Those that only the mesh routes to count if mesh is set.
func (a *Autoscaler) traffic(view *state.View, job *berthv1.Job, g *berthv1.Group, now time.Time, mesh bool) (t traffic) {
	for _, name := range serviceNames(g) {
		key, routed := telemetry.Service{Namespace: job.GetNamespace(), Name: name}, false
		load := a.cfg.Telemetry.Load(key, now)
		for lb := range view.Resources(traffickind.LoadBalancer.Name, key.Namespace) {
			if a.routes.routes(lb, name) {
				routed = true
				if len(load.Replicas) == 0 || hasSilentReplica(view, lb, load.Replicas) {
					t.missing = fmt.Sprintf("a replica of load balancer %s does not report", lb.GetName())
				}
			}
		}
		// Without a target for it, the mesh alone does not let a group scale to zero: it may have other clients.
		meshOnly := !routed && mesh && (len(load.Replicas) > 0 || slices.Contains(job.MeshServices(g), name))
		if !routed && !meshOnly {
			continue
		}
		t.peered = t.peered || meshOnly && view.Resource(traffickind.ExportedService.Ref(key.Namespace, name)) != nil
		if t.missing == "" && hasSilentSidecar(view, load) {
			t.missing = fmt.Sprintf("a sidecar that called service %s does not report", name)
		}
		t.routed, t.lastRequest = true, times.Later(t.lastRequest, load.LastRequest)
		if len(load.Replicas) > 0 || meshOnly {
			if t.rate == nil {
				t.rate, t.concurrency = new(0.0), new(0.0)
			}
			finished := a.finished(key, now)
			*t.rate += load.Rate * shareOf(view, job, g, finished, load.Active)
			*t.concurrency += load.Concurrency * shareOf(view, job, g, load.Active, finished)
		}
	}
	if !t.routed {
		t.missing = "no load balancer routes to the group's services, and they are not in the mesh"
	}
	return t
}

// hasSilentSidecar reports whether a caller that may still be running has stopped reporting its calls.
func hasSilentSidecar(view *state.View, load telemetry.Load) bool {
	return slices.ContainsFunc(load.Silent, func(id state.AllocID) bool {
		row := view.AllocRow(id.String())
		return row.Exists() && row.Wanted() && !row.Terminal() &&
			len(view.JobVersion(row.Namespace(), row.Job(), row.JobVersion()).GroupNamed(row.Group()).GetMesh().GetUpstreams()) > 0
	})
}

// hasSilentReplica reports whether a replica that may be serving requests is not among the reporting ones.
func hasSilentReplica(view *state.View, lb *berthv1.Resource, reporting []state.AllocID) bool {
	for _, node := range lb.GetStatus().GetNodeIds() {
		for row := range view.AllocRowsByNode(node) {
			if row.Namespace() == lb.GetNamespace() && row.Wanted() && !row.Terminal() && row.Status() != berthv1.Alloc_pending &&
				!slices.Contains(reporting, row.ID()) && view.Job(row.Namespace(), row.Job()).GetOwner() == traffickind.LoadBalancer.Name+"/"+lb.GetName() {
				return true
			}
		}
	}
	return false
}

// finished returns a service's recently finished requests by instance.
func (a *Autoscaler) finished(service telemetry.Service, now time.Time) map[string]uint64 {
	recent, _ := a.cfg.Telemetry.TrafficSince(service, now.Add(-shareWindow), now)
	requests := make(map[string]uint64, len(recent.Instances))
	for id, counts := range recent.Instances {
		requests[id] = counts.Requests
	}
	return requests
}

// shareOf returns the group's fraction of the requests by instance, or of fallback if there are none. Several groups
// can register the same service.
func shareOf(view *state.View, job *berthv1.Job, g *berthv1.Group, requests, fallback map[string]uint64) float64 {
	if len(requests) == 0 {
		requests = fallback
	}
	var others, total uint64
	for id, n := range requests {
		total += n
		if row := view.AllocRow(id); row.Exists() && (row.Job() != job.GetName() || row.Group() != g.GetName()) {
			others += n
		}
	}
	return 1 - float64(others)/float64(max(total, 1))
}
