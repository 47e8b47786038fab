package telemetry

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// CallRetention is how long the calls of a caller and a service outlive their last report.
	CallRetention = time.Hour
	// maxEdges limits the pairs of a caller and a service.
	maxEdges = 50_000
	// maxCallerID exceeds the length of every SPIFFE ID that the cluster issues.
	maxCallerID = 400
)

// edge is a caller, as the path of its SPIFFE IDs, and a service.
type edge struct {
	caller  string
	service Service
}

// calls holds the counters of an edge. denied uses only Counts.Requests.
type calls struct {
	first, last      time.Time
	finished, denied counter
}

// callsOf returns the counters of an edge that a report covers from a time until now, or nil if there are too many.
func (s *Store) callsOf(caller *berthv1.ServiceCaller, service Service, from, now time.Time) *calls {
	key := edge{caller.Path(), service}
	c := s.calls[key]
	if c == nil {
		if len(s.calls) >= maxEdges {
			return nil
		}
		c = &calls{first: from}
		s.calls[key] = c
	}
	c.last = now
	return c
}

func jobOf(view *state.View, row *state.AllocRow) *berthv1.Job {
	return view.JobVersion(row.Namespace(), row.Job(), row.JobVersion())
}

// runsSidecar reports whether a node runs the sidecar that a report names, and the sidecar calls the
// namespace. A service_route can lead to any service there.
func runsSidecar(view *state.View, node string, row *state.AllocRow, t *berthv1.ServiceTraffic) bool {
	return t.GetLoadBalancer() == "" && row.Exists() && row.NodeID() == node &&
		slices.ContainsFunc(jobOf(view, row).GroupNamed(row.Group()).GetMesh().GetUpstreams(), func(u *berthv1.MeshUpstream) bool {
			return cmp.Or(u.GetNamespace(), row.Namespace()) == t.GetNamespace()
		})
}

// excludes reports whether no policy of a service allows calls from another namespace. Such calls must not scale
// the service, or influence its canaries.
func excludes(view *state.View, service Service, from string) bool {
	if from == service.Namespace {
		return false
	}
	policy := traffickind.ServicePolicy.Spec(view.Resource(traffickind.ServicePolicy.Ref(service.Namespace, service.Name)))
	return !traffickind.Permissive(policy) && !slices.ContainsFunc(policy.GetRules(), func(r *berthv1.ServiceRule) bool {
		return r.GetNamespace() == from || r.GetNamespace() == traffickind.AnyNamespace
	})
}

func (s *Store) recordCalls(view *state.View, row *state.AllocRow, t *berthv1.ServiceTraffic, now time.Time) {
	var total Counts
	for _, in := range t.GetInstances() {
		total = total.Plus(Counts{in.GetRequests(), in.GetErrors(), max(0, in.GetLatency().AsDuration())})
	}
	from := now.Add(-min(t.GetPeriod().AsDuration(), maxPeriod))
	if c := s.callsOf(berthv1.CallerOf(jobOf(view, row), row.Group()), Service{t.GetNamespace(), t.GetService()}, from, now); c != nil && total != (Counts{}) {
		c.finished.add(now, total)
	}
}

func (s *Store) recordDenied(view *state.View, r *berthv1.UsageReport, now time.Time) {
	for _, d := range r.GetDenied() {
		row := view.AllocRow(d.GetAllocId())
		if !row.Exists() || row.NodeID() != r.GetNodeId() || len(d.GetCaller()) > maxCallerID {
			continue
		}
		if job := jobOf(view, &row); !slices.Contains(job.MeshServices(job.GroupNamed(row.Group())), d.GetService()) {
			continue
		}
		if c := s.callsOf(berthv1.ParseCaller(d.GetCaller()), Service{row.Namespace(), d.GetService()}, now, now); c != nil {
			c.denied.add(now, Counts{Requests: d.GetCount()})
		}
	}
}

// Calls returns the calls from and to a namespace that were reported within a window, by service and caller.
func (s *Store) Calls(namespace string, now time.Time, window time.Duration) (all []*berthv1.ServiceCalls) {
	since := now.Add(-window)
	s.mu.RLock()
	for key, c := range s.calls {
		caller := berthv1.ParseCaller(key.caller)
		if c.last.Before(since) || key.service.Namespace != namespace && caller.GetNamespace() != namespace {
			continue
		}
		finished, covered := c.finished.since(since), min(window, now.Sub(c.first))
		all = append(all, &berthv1.ServiceCalls{
			Caller: caller, Namespace: key.service.Namespace, Service: key.service.Name,
			Requests: finished.Requests, Errors: finished.Errors, Denied: c.denied.since(since).Requests,
			Rate:        float64(finished.Requests) / max(covered, time.Second).Seconds(),
			MeanLatency: durationpb.New(finished.Latency / time.Duration(max(1, finished.Requests))),
		})
	}
	s.mu.RUnlock()
	slices.SortFunc(all, func(a, b *berthv1.ServiceCalls) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetService(), b.GetService()), cmp.Compare(a.GetCaller().Path(), b.GetCaller().Path()))
	})
	return all
}
