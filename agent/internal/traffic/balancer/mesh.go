package balancer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// splitService is the inverse of haproxy.ServiceKey.
func (r *replica) splitService(key string) (namespace, service string) {
	service, namespace, _ = strings.Cut(key, ".")
	return cmp.Or(namespace, r.namespace), service
}

func (r *replica) serviceTopic(key string) *berthv1.Topic {
	return berthv1.ServiceTopic(r.splitService(key))
}

// providedServices returns the services of the mesh that an input accepts calls for.
func providedServices(in *haproxy.Input) (names []string) {
	for _, s := range in.Inbound {
		names = append(names, s.Service)
	}
	for _, l := range in.Spec.GetListeners() {
		if l.GetMeshService() != "" {
			names = append(names, l.GetMeshService())
		}
	}
	return names
}

// needsIdentity reports whether a replica is in the mesh. A load balancer joins with its first meshed instance.
func (r *replica) needsIdentity(in *haproxy.Input) bool {
	return in.Sidecar || in.SVID != nil || len(providedServices(in)) > 0 || slices.ContainsFunc(traffickind.RoutedServices(in.Spec), func(key string) bool {
		return slices.ContainsFunc(r.sub.Get(r.serviceTopic(key)).GetInstances(), (*berthv1.ServiceInstance).GetMesh)
	})
}

func (r *replica) meshTopics(in *haproxy.Input) (topics []*berthv1.Topic) {
	if r.needsIdentity(in) {
		topics = append(topics, r.svidTopic)
	}
	for _, service := range providedServices(in) {
		topics = append(topics, berthv1.PolicyTopic(r.namespace, service))
	}
	return topics
}

// addMesh sets the latest known identity and policies.
func (r *replica) addMesh(in *haproxy.Input) error {
	previous, provided := cmp.Or(r.accepted, &haproxy.Input{}), providedServices(in)
	if in.SVID = cmp.Or(r.sub.Get(r.svidTopic).GetSvid(), previous.SVID); in.SVID == nil && (in.Sidecar || len(provided) > 0) {
		return fmt.Errorf("%w for an X.509 identity", errWaiting)
	}
	in.Policies = map[string]*berthv1.ServicePolicy{}
	for _, service := range provided {
		policy, ok := previous.Policies[service]
		if known := r.sub.Get(berthv1.PolicyTopic(r.namespace, service)); known != nil {
			policy = known.GetPolicy()
		} else if !ok {
			return fmt.Errorf("%w for the policy of service %q", errWaiting, service)
		}
		in.Policies[service] = policy
	}
	return nil
}

// countDenied adds the calls that a worker has denied since its last sample.
func (r *replica) countDenied(ctx context.Context, w *worker) {
	counts, err := r.client.Denied(ctx, w.pid, w.inbound)
	if err != nil { // the next sample includes them
		return
	}
	for key, n := range counts {
		if before := w.denied[key]; before <= n {
			n -= before
		}
		if n > 0 && !w.adopted {
			r.denied[key] += n
			mode := cmp.Or(r.accepted.Policies[key.Service].GetMode(), "strict")
			r.m.mesh.denied.WithLabelValues(r.namespace, r.job, r.id, key.Service, mode).Add(float64(n))
		}
	}
	w.denied = counts
}

// reportMesh adds the denied calls to a report, and records when the identity is stale.
func (r *replica) reportMesh(report *berthv1.UsageReport) {
	for key, n := range r.denied {
		report.Denied = append(report.Denied, &berthv1.DeniedCalls{AllocId: r.id, Service: key.Service, Caller: key.Caller, Count: n})
	}
	clear(r.denied)
	if svid := r.accepted.SVID; svid != nil {
		ttl := berthv1.MaxIdentityTTL
		if r.isSidecar() {
			ttl = r.group.Load().GetMesh().GetCertificateTtl().AsDuration()
		}
		r.staleAt.Store(new(svid.GetExpireTime().AsTime().Add(-ttl / 4)))
	}
}

func (m *Manager) staleCertificates() (n float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.replicas {
		if at := r.staleAt.Load(); at != nil && time.Now().After(*at) {
			n++
		}
	}
	return n
}
