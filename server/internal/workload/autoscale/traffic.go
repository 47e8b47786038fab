package autoscale

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
	"github.com/berthd/berth/server/state"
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
		services = resource.RoutedServices(resource.LoadBalancer.Spec(lb))
		c.services[key] = services
	}
	return slices.Contains(services, service)
}

// traffic is the load on a group's services.
type traffic struct {
	routed bool
	// rate is in requests per second; nil if no replica reports.
	rate        *float64
	missing     string
	lastRequest time.Time
}

func serviceNames(g *berthv1.Group) (names []string) {
	for _, s := range g.GetServices() {
		names = append(names, s.GetName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (a *Autoscaler) traffic(view *state.View, job *berthv1.Job, g *berthv1.Group, now time.Time) (t traffic) {
	for _, name := range serviceNames(g) {
		key, routed := telemetry.Service{Namespace: job.GetNamespace(), Name: name}, false
		load := a.cfg.Telemetry.Load(key, now)
		for lb := range view.Resources(resource.LoadBalancer.Name, key.Namespace) {
			if a.routes.routes(lb, name) {
				routed = true
				if len(load.Replicas) == 0 || hasSilentReplica(view, lb, load.Replicas) {
					t.missing = fmt.Sprintf("a replica of load balancer %s does not report", lb.GetName())
				}
			}
		}
		if !routed {
			continue
		}
		t.routed, t.lastRequest = true, later(t.lastRequest, load.LastRequest)
		if len(load.Replicas) > 0 {
			if t.rate == nil {
				t.rate = new(0.0)
			}
			*t.rate += load.Rate * a.shareOf(view, job, g, key, now)
		}
	}
	if !t.routed {
		t.missing = "no load balancer routes to the group's services"
	}
	return t
}

// hasSilentReplica reports whether a replica that may be serving requests is not among the reporting ones.
func hasSilentReplica(view *state.View, lb *berthv1.Resource, reporting []state.AllocID) bool {
	for _, node := range lb.GetStatus().GetNodeIds() {
		for row := range view.AllocRowsByNode(node) {
			if row.Namespace() == lb.GetNamespace() && row.Wanted() && !row.Terminal() && row.Status() != berthv1.Alloc_pending &&
				!slices.Contains(reporting, row.ID()) && view.Job(row.Namespace(), row.Job()).GetOwner() == resource.LoadBalancer.Name+"/"+lb.GetName() {
				return true
			}
		}
	}
	return false
}

// shareOf returns the fraction of a service's recent requests that the group served. Several groups
// can register the same service.
func (a *Autoscaler) shareOf(view *state.View, job *berthv1.Job, g *berthv1.Group, service telemetry.Service, now time.Time) float64 {
	recent, _ := a.cfg.Telemetry.TrafficSince(service, now.Add(-shareWindow), now)
	var others uint64
	for id, counts := range recent.Instances {
		if row := view.AllocRow(id); row.Exists() && (row.Job() != job.GetName() || row.Group() != g.GetName()) {
			others += counts.Requests
		}
	}
	return 1 - float64(others)/float64(max(recent.Total.Requests, 1))
}
