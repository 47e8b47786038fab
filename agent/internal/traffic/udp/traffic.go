package udp

import (
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/traffic/udp/relay"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The leader expects one series of reports for each replica and service. The flows to a service that
// HAProxy also routes to are therefore added to HAProxy's reports. A flow counts as a request.

// traffic is what a relay has counted and the agent has yet to submit.
type traffic struct {
	since time.Time // of the last call of submit

	mu       sync.Mutex
	services map[string]*berthv1.ServiceTraffic
}

// SubmitWithFlows submits a report on HAProxy after adding the flows of the same replica and services.
func (h *Hook) SubmitWithFlows(report *berthv1.UsageReport, urgent bool) {
	for _, t := range report.GetTraffic() {
		if r := h.replica(t.GetReplicaId()); r != nil {
			r.moveTo(t)
		}
	}
	h.Submit(report, urgent)
}

// submit reports on the services that only UDP listeners route to.
func (r *replica) submit(spec *berthv1.LoadBalancer) {
	report, now, shared := &berthv1.UsageReport{}, time.Now(), traffickind.RoutedServices(traffickind.TCPPart(spec))
	urgent := false
	for _, name := range traffickind.RoutedServices(spec) {
		if !slices.Contains(shared, name) {
			t := &berthv1.ServiceTraffic{ReplicaId: r.id, Namespace: r.namespace, LoadBalancer: r.name, Service: name, Period: durationpb.New(now.Sub(r.since))}
			r.moveTo(t)
			report.Traffic, urgent = append(report.Traffic, t), urgent || t.GetHeld() > 0
		}
	}
	if r.since = now; len(report.GetTraffic()) > 0 {
		r.hook.Submit(report, urgent)
	}
}

// count adds a report of the relay.
func (t *traffic) count(spec *berthv1.LoadBalancer, report *relay.Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	services := map[string]*berthv1.ServiceTraffic{}
	for _, name := range traffickind.RoutedServices(spec) {
		old := t.services[name]
		services[name] = &berthv1.ServiceTraffic{Requests: old.GetRequests(), Held: old.GetHeld(), Instances: old.GetInstances()}
		for _, i := range old.GetInstances() {
			i.Active = 0
		}
	}
	t.services = services
	for _, s := range report.Servers {
		if service := services[s.Service]; service != nil && s.Started+s.Failed+uint64(s.Active) > 0 {
			service.Requests, service.Active = service.Requests+s.Started, service.Active+s.Active
			addInstance(service, &berthv1.InstanceTraffic{AllocId: s.AllocID, Requests: max(s.Started, s.Failed), Errors: s.Failed, Active: s.Active})
		}
	}
	for _, l := range spec.GetListeners() {
		if report.Unserved[l.GetName()] == 0 {
			continue
		}
		// The number of waiting clients is unknown. One is enough to start an instance.
		for _, name := range traffickind.RoutedServices(&berthv1.LoadBalancer{Listeners: []*berthv1.Listener{l}}) {
			services[name].Requests++
			services[name].Held = 1
		}
	}
}

// moveTo adds the counters of a service to its report, and resets them.
func (t *traffic) moveTo(report *berthv1.ServiceTraffic) {
	t.mu.Lock()
	defer t.mu.Unlock()
	counted := t.services[report.GetService()]
	delete(t.services, report.GetService())
	report.Requests += counted.GetRequests()
	report.Active += counted.GetActive() + counted.GetHeld()
	report.Held += counted.GetHeld()
	for _, i := range counted.GetInstances() {
		addInstance(report, i)
	}
}

func addInstance(t *berthv1.ServiceTraffic, more *berthv1.InstanceTraffic) {
	for _, i := range t.GetInstances() {
		if i.GetAllocId() == more.GetAllocId() {
			i.Requests, i.Errors, i.Active = i.Requests+more.GetRequests(), i.Errors+more.GetErrors(), i.Active+more.GetActive()
			return
		}
	}
	t.Instances = append(t.Instances, more)
}
