package runner

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/agent/internal/network/netns"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkKey names a check of a group.
type checkKey struct{ service, check string }

// isReadiness and isLiveness report whether a check affects readiness and liveness respectively.
// A routing check affects the readiness of its service, but not the instance's health.
func isReadiness(c *berthv1.Check) bool { return c.GetOn() != "liveness" }
func isLiveness(c *berthv1.Check) bool  { return c.GetOn() == "liveness" || c.GetOn() == "both" }

// targets returns the tasks that a check applies to. The check runs while these tasks are running,
// and a liveness failure restarts them.
func targets(group *berthv1.Group, c *berthv1.Check) []string {
	if c.GetTask() != "" {
		return []string{c.GetTask()}
	}
	var names []string
	for _, t := range group.GetTasks() {
		if roleOf(t) == roleMain {
			names = append(names, t.GetName())
		}
	}
	return names
}

// runID identifies the current run of tasks by their start times. It returns "" unless all are
// running and none is paused.
func runID(states map[string]*berthv1.TaskState, tasks []string) string {
	var run strings.Builder
	for _, name := range tasks {
		st := states[name]
		if st.GetPhase() != berthv1.TaskState_started || isPaused(st) {
			return ""
		}
		fmt.Fprintf(&run, "%s %d\n", name, st.GetStartTime().AsTime().UnixNano())
	}
	return run.String()
}

// attachment is the allocation's own address, as its tasks report it.
type attachment struct {
	address     string // empty in host mode and before setup
	portsMapped bool
}

// attachment returns the address that the most recently started task reports; a.mu is held.
func (a *alloc) attachment() attachment {
	var newest *berthv1.TaskState // after a reboot, tasks that have not restarted have a stale address
	for _, t := range a.tasks {
		st := a.states[t.name]
		if len(st.GetAddresses()) > 0 && (newest == nil || st.GetStartTime().AsTime().After(newest.GetStartTime().AsTime())) {
			newest = st
		}
	}
	if newest == nil {
		return attachment{}
	}
	return attachment{newest.GetAddresses()[0], newest.GetPortsMapped()}
}

// address returns where clients of a service reach a port. The port is 0 if it was not granted.
func (s *spec) address(service *berthv1.Service, port string) (string, uint32) {
	var grant *berthv1.PortGrant
	for _, p := range s.alloc.GetAssignment().GetPorts() {
		if p.GetName() == port && port != "" {
			grant = p
		}
	}
	if own := s.tenantAddresses(); len(own) > 0 {
		return own[0].GetAddress(), grant.Target()
	}
	if mode := service.GetAddressMode(); s.attached.address != "" && (mode == "alloc" || mode == "" && !s.attached.portsMapped) {
		return s.attached.address, grant.Target()
	}
	return grant.AddressOn(s.node), grant.GetPort()
}

// attachedAddress returns where a granted port is inside the allocation's network namespace.
func (s *spec) attachedAddress(port string) (string, uint32) {
	return s.address(&berthv1.Service{AddressMode: "alloc"}, port)
}

func (s *spec) tenantAddresses() []*berthv1.TenantAddress {
	return berthv1.TenantAddresses(s.alloc.GetAssignment().GetAttachments()...)
}

// target returns the address that a non-script check probes.
func (s *spec) target(service *berthv1.Service, c *berthv1.Check) health.Target {
	name := c.GetPort()
	if name == "" {
		name = service.GetPort()
	}
	address, port := s.address(service, name)
	if port == 0 {
		return health.Target{Why: fmt.Sprintf("the group was not granted a port named %q", name)}
	}
	if s.group.MeshesPort(name) { // from outside, the check would reach the sidecar
		address, port = s.attachedAddress(name)
		return health.Target{Address: net.JoinHostPort(address, strconv.FormatUint(uint64(port), 10)), Dial: netns.Of(s.alloc.GetId()).Dial}
	}
	target := health.Target{Address: net.JoinHostPort(address, strconv.FormatUint(uint64(port), 10))}
	switch own := s.tenantAddresses(); {
	case len(own) > 0 && slices.ContainsFunc(s.group.GetTasks(), (*berthv1.Task).HasNetworkStack):
		// Security groups do not apply to the network's DNS port, which no workload can send from.
		target.Dial = netns.OfNetwork(s.node.GetId(), s.alloc.GetNamespace(), own[0].GetNetwork()).Dial
	case len(own) > 0, address == s.attached.address && !s.attached.portsMapped:
		target.Dial = netns.Of(s.alloc.GetId()).Dial // the node cannot reach a macvlan address
	}
	return target
}

// services returns the static part of the allocation's service instances. The servers fill in the
// job, allocation and node.
func (s *spec) services() []*berthv1.ServiceInstance {
	var list []*berthv1.ServiceInstance
	n := interpolator{node: s.node, env: s.environment()}
	expand := func(text string) string {
		if v, err := n.expand("", text); err == nil {
			return v
		}
		return text // show the unexpanded text, so that users see the mistake
	}
	for _, service := range s.group.GetServices() {
		i := &berthv1.ServiceInstance{Service: service.GetName(), Canary: s.alloc.GetCanary()}
		i.Address, i.Port = s.address(service, service.GetPort())
		if i.Addresses = s.tenantAddresses(); len(i.Addresses) > 0 {
			i.Network = i.Addresses[0].GetNetwork()
		}
		tags := service.GetTags()
		if i.Canary && len(service.GetCanaryTags()) > 0 {
			tags = service.GetCanaryTags()
		}
		for _, tag := range tags {
			i.Tags = append(i.Tags, expand(tag))
		}
		for key, v := range service.GetMeta() {
			if i.Meta == nil {
				i.Meta = map[string]string{}
			}
			i.Meta[key] = expand(v)
		}
		list = append(list, i)
	}
	return list
}

// groupSnapshot is the state of an allocation's tasks and checks at one moment.
type groupSnapshot struct {
	stopping   string // reason for stopping, or empty
	restarting string // a task that load balancers have released for a restart, or empty
	group      []member
	routed     routing
	checks     map[checkKey]health.State
}

// instances returns copies of the offered instances with their current readiness. It is pure.
func instances(g *berthv1.Group, offered []*berthv1.ServiceInstance, c groupSnapshot) []*berthv1.ServiceInstance {
	list := make([]*berthv1.ServiceInstance, 0, len(offered))
	for i, o := range offered {
		if i >= len(g.GetServices()) {
			break
		}
		def := g.GetServices()[i]
		inst := &berthv1.ServiceInstance{
			Service: o.GetService(), Address: o.GetAddress(), Port: o.GetPort(), Tags: o.GetTags(), Meta: o.GetMeta(),
			Canary: o.GetCanary(), Network: o.GetNetwork(), Addresses: o.GetAddresses(),
		}
		checks := c.routed.checksOf(g, def)
		for _, check := range checks {
			s := c.checks[checkKey{def.GetName(), check.GetName()}]
			st := &berthv1.CheckState{Service: def.GetName(), Check: check.GetName(), Status: s.Status, Output: s.Output, On: check.GetOn()}
			if s.Unknown {
				st.Status, st.LastStatus = berthv1.CheckState_unknown, s.Status
			}
			if !s.Since.IsZero() {
				st.Since = timestamppb.New(s.Since)
			}
			inst.Checks = append(inst.Checks, st)
		}
		inst.Reason = notReadyReason(def, checks, inst, c)
		inst.Ready = inst.Reason == ""
		list = append(list, inst)
	}
	return list
}

// notReadyReason returns why an instance cannot take traffic, or "". The servers withhold traffic
// from canaries and standby instances, so that promoting or waking one needs no further report.
func notReadyReason(def *berthv1.Service, checks []*berthv1.Check, inst *berthv1.ServiceInstance, c groupSnapshot) string {
	if c.stopping != "" {
		return "stopping: " + c.stopping
	}
	for _, m := range c.group {
		if (m.role == roleMain || m.role.sidecar() && m.state.GetTask() == berthv1.MeshTask) && (m.state.GetPhase() != berthv1.TaskState_started || m.downSinceBoot) {
			return fmt.Sprintf("task %q is not running", m.state.GetTask())
		}
		if m.state.GetUpdate().GetDraining() {
			return fmt.Sprintf("task %q is restarting for an update", m.state.GetTask())
		}
		if reason := formatCondition(m.state); reason != "" && m.role == roleMain {
			return reason
		}
	}
	if c.restarting != "" {
		return fmt.Sprintf("task %q is restarting", c.restarting)
	}
	for i, check := range checks {
		st := inst.GetChecks()[i]
		switch {
		case !isReadiness(check) || st.GetStatus() == berthv1.CheckState_passing || st.GetLastStatus() == berthv1.CheckState_passing:
		case st.GetOutput() == "":
			return fmt.Sprintf("check %s has not passed yet", check.GetName())
		default:
			return fmt.Sprintf("check %s: %s", check.GetName(), st.GetOutput())
		}
	}
	if def.GetPort() != "" && inst.GetPort() == 0 {
		return fmt.Sprintf("port %q was not granted", def.GetPort())
	}
	return ""
}
