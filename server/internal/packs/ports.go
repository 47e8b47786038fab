package packs

import (
	"math"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// choosePorts returns the installation's ports. A new port is free in the whole cluster, so that a
// member can run on any node.
func (d *deployment) choosePorts(wanted []*berthv1.PackPort) (map[string]uint32, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var used map[uint32]bool
	ports := map[string]uint32{}
	for _, p := range wanted {
		n := d.record.GetPorts()[p.GetName()]
		if n == 0 {
			if used == nil {
				used = d.usedPorts(d.cfg.Store.View())
			}
			for n = p.GetPrefer(); used[n]; {
				n++
			}
			if used[n] = true; n > math.MaxUint16 {
				return nil, problem.New(problem.Exhausted, "", "no port from %d upwards is free for %q", p.GetPrefer(), p.GetName())
			}
		}
		ports[p.GetName()] = n
	}
	if !d.q.GetDryRun() {
		d.running[d.key].ports = ports
	}
	return ports, nil
}

// usedPorts returns the ports of jobs, installations and programs on the hosts. The caller holds mu.
func (m *Manager) usedPorts(view *state.View) map[uint32]bool {
	used := map[uint32]bool{}
	for _, c := range m.running {
		for _, n := range c.ports {
			used[n] = true
		}
	}
	for r := range view.Resources(resource.Pack.Name, "") {
		for _, n := range resource.Pack.Spec(r).GetPorts() {
			used[n] = true
		}
	}
	for node := range view.Nodes("") {
		for _, n := range node.GetReservedPorts() {
			used[n] = true
		}
		for _, p := range node.GetHostPorts() {
			used[p.GetPort()] = true
		}
	}
	for job := range view.Jobs("", "") {
		for _, g := range job.GetGroups() {
			for _, p := range g.GetNetwork().GetPorts() {
				for i := range max(p.GetCount(), 1) {
					used[p.GetStatic()+i] = used[p.GetStatic()+i] || p.GetStatic() != 0
				}
			}
		}
	}
	return used
}
