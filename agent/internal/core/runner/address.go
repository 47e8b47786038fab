package runner

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// AddressChanged moves all services and checks to the node's current address.
func (m *Manager) AddressChanged() {
	for _, a := range m.allAllocs() {
		a.mu.Lock()
		a.monitor.instances = nil
		a.syncChecks()
		if a.monitor.active && a.monitor.hasServices {
			a.reportIfChanged(true)
		}
		a.mu.Unlock()
	}
}

// GrantedPorts returns the ports of the allocations that have not terminated.
func (m *Manager) GrantedPorts() (ports []berthv1.PortRange) {
	for _, a := range m.allAllocs() {
		if !a.terminal() {
			for _, p := range a.current().GetAssignment().GetPorts() {
				ports = append(ports, p.Range())
			}
		}
	}
	return ports
}

func (m *Manager) allAllocs() []*alloc {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.allocs))
}

// ports returns the granted ports with their current addresses.
func (s *spec) ports() []*berthv1.PortGrant {
	ports := slices.Clone(s.alloc.GetAssignment().GetPorts())
	for i, p := range ports {
		if address := p.AddressOn(s.node); address != p.GetAddress() && p.GetAddress() != "" {
			ports[i] = proto.CloneOf(p)
			ports[i].Address = address
		}
	}
	return ports
}

// HasVMs reports whether any allocation on the node has a VM, in any state.
func (m *Manager) HasVMs() bool {
	return slices.ContainsFunc(m.allAllocs(), func(a *alloc) bool { return slices.ContainsFunc(a.tasks, (*task).isVM) })
}
