package packs

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/berthd/berth/internal/core/apply"
	"github.com/berthd/berth/internal/packs/packkind"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// choosePorts returns the installation's ports. A new port is free in the whole cluster, so that a
// member can run on any node.
func (d *deployment) choosePorts(ctx context.Context, wanted []*berthv1.PackPort) (map[string]uint32, error) {
	for _, name := range slices.Sorted(maps.Keys(d.q.GetPorts())) {
		if !slices.ContainsFunc(wanted, func(p *berthv1.PackPort) bool { return p.GetName() == name }) && d.record.GetPorts()[name] == 0 {
			d.report("warning", "", fmt.Sprintf("the port %.80q is unused, because the pack has no such port", name))
		} else if n := d.q.GetPorts()[name]; n == 0 || n > math.MaxUint16 {
			return nil, problem.New(problem.Invalid, "ports["+name+"]", "invalid port %d", n)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	var used map[uint32]bool
	ports := map[string]uint32{}
	for _, p := range wanted {
		n := cmp.Or(d.q.GetPorts()[p.GetName()], d.record.GetPorts()[p.GetName()])
		if n == 0 && isTenant(d.network) { // each instance has its own address
			n = freePort(p.GetPrefer(), ownPorts(d.cfg.Store.View().Job(d.namespace, d.name), d.q.GetPorts(), d.record.GetPorts(), ports), nil)
		}
		if n == 0 {
			if used == nil {
				used = d.usedPorts(d.cfg.Store.View())
				for _, requested := range d.q.GetPorts() {
					used[requested] = true
				}
			}
			// Admission refuses a port outside the limits, if a job uses it as a static port.
			n = cmp.Or(freePort(p.GetPrefer(), used, d.cfg.Limits(ctx, d.namespace)), freePort(p.GetPrefer(), used, nil))
			if used[n] = true; n == 0 {
				return nil, problem.New(problem.Exhausted, "", "no port is free for %q", p.GetName())
			}
		}
		ports[p.GetName()] = n
	}
	if !d.q.GetDryRun() && !isTenant(d.network) {
		d.running[d.key].ports = ports
	}
	return ports, nil
}

// ownPorts returns the ports that an installation has chosen, and those on which its job listens. job may be nil.
func ownPorts(job *berthv1.Job, chosen ...map[string]uint32) map[uint32]bool {
	used := map[uint32]bool{}
	for _, ports := range chosen {
		for _, n := range ports {
			used[n] = true
		}
	}
	for _, g := range job.GetGroups() {
		for _, p := range g.GetNetwork().GetPorts() {
			used[cmp.Or(p.GetTo(), p.GetStatic())] = true
		}
	}
	return used
}

// freePort returns the first unused port that the limits allow, from prefer upwards and then from
// 1024 upwards. It returns 0 if there is none.
func freePort(prefer uint32, used map[uint32]bool, limits *berthv1.Limits) uint32 {
	for _, span := range [][2]uint32{{prefer, math.MaxUint16}, {1024, prefer}} {
		for n := span[0]; n <= span[1]; n++ {
			if !used[n] && securitykind.AllowsPort(limits, n) {
				return n
			}
		}
	}
	return 0
}

// sharedPorts returns a warning for each static port that a changed job has from a value or a tenant network, and that
// another job has too. Either job could otherwise occupy the node of the other's volume unnoticed.
func (d *deployment) sharedPorts() (warnings []string) {
	chosen := slices.Collect(maps.Values(d.input.Ports))
	if isTenant(d.record.GetNetwork()) { // its ports were not reserved on the nodes, and the members' data may contain them
		chosen = nil
	}
	var fixed []uint32
	for _, c := range d.changes {
		if job, ok := c.Spec().(*berthv1.Job); ok && c.Writes() {
			fixed = append(fixed, slices.DeleteFunc(staticPorts(job), func(n uint32) bool { return slices.Contains(chosen, n) })...)
		}
	}
	if len(fixed) == 0 {
		return nil
	}
	var others []uint32
	for job := range d.cfg.Store.View().Jobs("", "") {
		if !slices.Contains(d.record.GetMembers(), apply.ID{Kind: "job", Namespace: job.GetNamespace(), Name: job.GetName()}.Key()) {
			others = append(others, staticPorts(job)...)
		}
	}
	for _, n := range slices.Compact(slices.Sorted(slices.Values(fixed))) {
		if slices.Contains(others, n) {
			warnings = append(warnings, fmt.Sprintf("another job also has the static port %d, so their instances cannot share a node", n))
		}
	}
	return warnings
}

func staticPorts(job *berthv1.Job) (ports []uint32) {
	for _, g := range job.GetGroups() {
		for _, p := range g.GetNetwork().GetPorts() {
			for i := uint32(0); p.GetStatic() != 0 && i < max(p.GetCount(), 1); i++ {
				ports = append(ports, p.GetStatic()+i)
			}
		}
	}
	return ports
}

// usedPorts returns the ports of jobs, installations and programs on the hosts. The caller holds mu.
func (m *Manager) usedPorts(view *state.View) map[uint32]bool {
	used := map[uint32]bool{}
	for _, c := range m.running {
		for _, n := range c.ports {
			used[n] = true
		}
	}
	for r := range view.Resources(packkind.Pack.Name, "") {
		if record := packkind.Pack.Spec(r); !isTenant(record.GetNetwork()) {
			for _, n := range record.GetPorts() {
				used[n] = true
			}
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
		for _, n := range staticPorts(job) {
			used[n] = true
		}
	}
	return used
}
