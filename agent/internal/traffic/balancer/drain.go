package balancer

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// drainMemory is how long after its timeout a drained instance stays out although discovery offers it.
const drainMemory = 30 * time.Second

// drain takes one allocation out of a replica.
type drain struct {
	allocID string
	confirm bool // wait until offered is empty
	// inbound selects the calls that the allocation's own sidecar has accepted.
	inbound    bool
	minTimeout time.Duration
	done       chan struct{}

	began, deadline time.Time
	finished        bool
	// offered holds the instances as discovery offered them when the drain began, by service. Once one
	// changes, discovery has caught up, and decides again.
	offered map[string]offer
}

// skips reports whether a replica has no part in the drain. The callers' sidecars follow discovery.
func (d *drain) skips(r *replica) bool {
	return r.isSidecar() != d.inbound || d.inbound && r.id != d.allocID
}

type offer struct{ ready, passing, standby bool }

func offerOf(instances []*berthv1.ServiceInstance, allocID string) offer {
	for _, i := range instances {
		if i.GetAllocId() == allocID {
			return offer{i.GetReady(), i.GetPassing(), i.GetStandby()}
		}
	}
	return offer{}
}

func (r *replica) startDrain(d *drain) {
	d.offered, d.began = map[string]offer{}, time.Now()
	r.drains = append(r.drains, d)
	if r.accepted == nil {
		return
	}
	for service, instances := range r.accepted.Instances {
		if o := offerOf(instances, d.allocID); o.ready || o.passing {
			d.offered[service] = o
		}
	}
	timeout := d.minTimeout
	for _, w := range r.workers() {
		for key := range w.stats {
			if strings.HasPrefix(key.Server, haproxy.ServerPrefix(d.allocID)) {
				timeout = max(timeout, w.drainTimeout(key.Proxy))
			}
		}
		for _, b := range w.backends {
			if slices.ContainsFunc(traffickind.RouteBackends(b.Route), func(to *berthv1.RouteBackend) bool {
				return slices.ContainsFunc(r.accepted.Instances[to.GetService()], func(i *berthv1.ServiceInstance) bool { return i.GetAllocId() == d.allocID })
			}) {
				timeout = max(timeout, w.drainTimeout(b.Name))
			}
		}
	}
	d.deadline = time.Now().Add(timeout)
}

// drainTimeout returns the timeout of a route. The routes of an adopted old worker are unknown.
func (w *worker) drainTimeout(backend string) time.Duration {
	if b, ok := w.backends[backend]; ok {
		return b.Route.GetDrainTimeout().AsDuration()
	}
	return drainMemory
}

// withoutDrained returns the instances that may receive requests, and deletes drains that have no effect.
func (r *replica) withoutDrained(all map[string][]*berthv1.ServiceInstance) map[string][]*berthv1.ServiceInstance {
	r.drains = slices.DeleteFunc(r.drains, func(d *drain) bool {
		return d.finished && (len(d.offered) == 0 || time.Since(d.deadline) > drainMemory)
	})
	usable := map[string][]*berthv1.ServiceInstance{}
	for service, instances := range all {
		for _, d := range r.drains {
			if o, ok := d.offered[service]; ok && o != offerOf(all[service], d.allocID) {
				delete(d.offered, service)
			} else if ok {
				instances = slices.DeleteFunc(slices.Clone(instances), func(i *berthv1.ServiceInstance) bool { return i.GetAllocId() == d.allocID })
			}
		}
		usable[service] = instances
	}
	return usable
}

func (r *replica) draining() bool {
	return slices.ContainsFunc(r.drains, func(d *drain) bool { return !d.finished })
}

// checkDrains finishes the drains whose servers are disabled and idle, or whose timeout has passed.
func (r *replica) checkDrains(ctx context.Context) {
	err := r.sample(ctx)
	down := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)
	for _, d := range r.drains {
		confirmed := !d.confirm || len(d.offered) == 0
		if !d.finished && (down || err == nil && confirmed && !r.uses(d.allocID) && (!d.inbound || !r.hasInbound()) || time.Now().After(d.deadline)) {
			d.finished = true
			close(d.done)
		}
	}
}

// uses reports whether an allocation had or could get requests at the last sample.
func (r *replica) uses(allocID string) bool {
	prefix := haproxy.ServerPrefix(allocID)
	for _, w := range r.workers() {
		for key, stat := range w.stats {
			if strings.HasPrefix(key.Server, prefix) && (stat.Active+stat.Queued > 0 || stat.Enabled && w == r.newest) {
				return true
			}
		}
	}
	return false
}

// hasInbound reports whether a sidecar's own services had calls in progress at the last sample.
func (r *replica) hasInbound() bool {
	for _, w := range r.workers() {
		for frontend := range w.inbound {
			if w.stats[haproxy.Key{Proxy: frontend + "_service", Server: haproxy.BackendRow}].Active > 0 {
				return true
			}
		}
	}
	return false
}

// drainPoll returns the time until the next sample of a drain. It grows while long streams finish.
func (r *replica) drainPoll() time.Duration {
	return min(pollInterval+time.Since(r.drains[len(r.drains)-1].began)/20, time.Second)
}
