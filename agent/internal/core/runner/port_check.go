package runner

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/agent/internal/core/health"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// portCheck stands in for a missing readiness check. It stops at its first success, and stays pending for
// ten minutes, so that a slow start is not reported as a fault. No declared check can have its name.
var portCheck = &berthv1.Check{Name: "(port)", Type: "tcp", Interval: durationpb.New(500 * time.Millisecond), FailureThreshold: 1200}

// routing holds the services that load balancers connect to, and the namespace of an allocation.
type routing struct {
	list      *berthv1.RoutedServices
	namespace string
}

// checksOf returns a service's checks, including portCheck if a proxy connects to its port. Other services may
// publish ports that never accept a TCP connection.
func (r routing) checksOf(g *berthv1.Group, s *berthv1.Service) []*berthv1.Check {
	isUDP := func(p *berthv1.Port) bool { return p.GetName() == s.GetPort() && p.GetProtocol() == "udp" }
	if s.GetPort() == "" || slices.ContainsFunc(s.GetChecks(), isReadiness) || slices.ContainsFunc(g.GetNetwork().GetPorts(), isUDP) ||
		!startsForRequests(g) && !g.MeshesPort(s.GetPort()) && !r.list.Has(r.namespace, s.GetName()) {
		return s.GetChecks()
	}
	return append(slices.Clip(s.GetChecks()), portCheck)
}

// startsForRequests reports whether requests start a group's instances.
func startsForRequests(g *berthv1.Group) bool {
	s := g.GetScaling()
	return g.Autoscaled() && (s.FollowsTraffic() || s.GetMin() == 0 && s.Target(berthv1.MetricPrometheus) == nil)
}

// stopIfOpen stops portCheck once it has passed.
func (rc *runningCheck) stopIfOpen() {
	if rc.spec == portCheck && rc.state.Status == berthv1.CheckState_passing {
		rc.check.Stop()
	}
}

// SetRouted replaces the services that load balancers connect to.
func (m *Manager) SetRouted(list *berthv1.RoutedServices) {
	m.routed.Store(list)
	for _, a := range m.allAllocs() {
		_ = a.guard(func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.syncRouted()
		})
	}
}

// syncRouted applies the manager's routed services; mu is held. A running instance stays ready until its first probe.
func (a *alloc) syncRouted() {
	mon, list := &a.monitor, a.m.routed.Load()
	if list == nil || !mon.active {
		return
	}
	before := maps.Clone(mon.checks)
	mon.routed = routing{list, a.cur.GetNamespace()}
	if a.syncChecks(); maps.Equal(before, mon.checks) {
		return
	}
	for key, rc := range mon.checks {
		if rc.spec == portCheck && before[key] == nil {
			rc.state = health.State{Status: berthv1.CheckState_passing, Since: time.Now()}
		}
	}
	mon.checkChange = checkStatusChanged
	a.scheduleTick()
}

// restorePortChecks resumes the stored port checks, and keeps instances ready that were started by an agent without them.
func (a *alloc) restorePortChecks(stored *berthv1.AllocStatusUpdate) {
	list := &berthv1.RoutedServices{}
	a.monitor.routed = routing{list, a.cur.GetNamespace()}
	for _, s := range a.group.GetServices() {
		checked := slices.ContainsFunc(stored.GetServices(), func(i *berthv1.ServiceInstance) bool {
			return i.GetService() == s.GetName() && slices.ContainsFunc(i.GetChecks(), func(c *berthv1.CheckState) bool { return c.GetCheck() == portCheck.GetName() })
		})
		if checked {
			list.Hashes = append(list.Hashes, berthv1.ServiceHash(a.cur.GetNamespace(), s.GetName()))
			slices.Sort(list.Hashes)
		}
		if checked || !slices.Contains(a.monitor.routed.checksOf(a.group, s), portCheck) || runID(a.states, targets(a.group, portCheck)) == "" {
			continue
		}
		if a.monitor.restored == nil {
			a.monitor.restored = map[checkKey]health.State{}
		}
		a.monitor.restored[checkKey{s.GetName(), portCheck.GetName()}] = health.State{Status: berthv1.CheckState_passing, Since: time.Now()}
	}
}
