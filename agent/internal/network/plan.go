package network

import (
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/network/nodenet"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// plan returns the attachment that a task's group asks for. It does not change the host.
func (h *Hook) plan(t *hook.Task) (*attachment, error) {
	a, mode := h.newAttachment(&t.Alloc), t.Group.NetworkMode()
	a.BootID, a.Resolver, a.mesh = t.Node.GetBootId(), namespaceResolver, meshRules(t)
	switch {
	case t.Group.BehindNAT():
		a.NAT, a.Network.Namespace, a.Resolver, mode = true, string(netns.Of(t.ID)), nodenet.NATResolver, berthv1.NetworkBridge
	case mode == berthv1.NetworkHost:
		a.Resolver = hostResolver(t.ID)
	case len(grantsOf(t)) > 0 && slices.ContainsFunc(t.Group.GetTasks(), (*berthv1.Task).HasNetworkStack):
		a.Tenant = &tenantRecord{VM: true}
	case t.Spec.GroupNICs() > 0:
		a.Network.Bridge = h.bridge.Name
	default:
		a.Network.Namespace, a.Network.Hostname = string(netns.Of(t.ID)), tenantnet.HostName(t.Assigned.GetGroup(), t.Assigned.GetIndex())
	}
	if t.Group.GetUserNamespace() {
		if a.isVM() { // servers refuse such a group
			return nil, problem.New(problem.Invalid, "", "a group with a VM cannot have a user namespace")
		}
		a.Users = &drivers.UserNamespace{}
	}
	if text := t.Group.GetNetwork().GetHostname(); text != "" {
		name, err := t.Expand("hostname", text)
		if err != nil {
			return nil, err
		}
		if !berthv1.IsHostname(name) {
			return nil, problem.New(problem.Invalid, "", "invalid hostname %.80q", name)
		}
		a.Network.Hostname = name
	}
	if len(grantsOf(t)) > 0 {
		return a, h.planTenant(t, a)
	}
	if mode == berthv1.NetworkHost || mode == berthv1.NetworkNone {
		return a, nil
	}
	if mode == berthv1.NetworkBridge {
		a.Bridge, a.Separated = &h.bridge, true
		if a.isVM() {
			if err := h.confinement.checkNameServers(t, a); err != nil {
				return nil, err
			}
		}
		if i := slices.IndexFunc(t.Resolved.Ports, isIPv6Only); i >= 0 && len(a.Bridge.Subnets) == 1 {
			return nil, problem.New(problem.Unsupported, "", "port %q has an IPv6 host address, but bridge %s has no IPv6 subnet", t.Resolved.Ports[i].GetName(), a.Bridge.Name).
				WithRemedy("set agent.network.subnet6")
		}
	}
	return a, h.planCNI(t, a)
}

func (h *Hook) planCNI(t *hook.Task, a *attachment) (err error) {
	a.Capabilities = capabilityArgs(t, a.Bridge)
	var list *libcni.NetworkConfigList
	if name, ok := strings.CutPrefix(t.Group.NetworkMode(), berthv1.NetworkCNIPrefix); ok {
		list, err = findNetwork(h.cfg.CNIConfigDir, name)
	} else if a.Bridge != nil {
		list, err = a.Bridge.cniConfig(a.isVM(), a.Capabilities)
	} else {
		err = problem.New(problem.Unsupported, "", "unknown mode %q", name).WithRemedy("upgrade the agent")
	}
	if err != nil {
		return err
	}
	if a.Capabilities[capBandwidth] != nil && !supports(list, capBandwidth) {
		return problem.New(problem.Unsupported, "", "CNI network %q cannot limit bandwidth", list.Name).
			WithRemedy("add the bandwidth plugin with its capability, or remove ingress_mbit and egress_mbit")
	}
	a.CNI, a.Network.PortsMapped = list.Bytes, a.Bridge != nil || supports(list, capPorts)
	return h.findPlugins(pluginsOf(list)...)
}

// capabilityArgs returns the port mappings and bandwidth limits, as the CNI conventions define them.
// The hook maps the ports of the bridge itself.
func capabilityArgs(t *hook.Task, b *bridge) object {
	args := object{}
	var mappings []object
	if b == nil {
		for _, m := range onNode(mappingsOf(t), t.Node.GetAddress()) {
			for i := range uint16(m.Host.Len()) {
				for _, protocol := range m.Host.Protocols() {
					mappings = append(mappings, object{"hostIP": m.Host.Address, "hostPort": m.Host.First + i, "containerPort": m.To + i, "protocol": protocol})
				}
			}
		}
	}
	if len(mappings) > 0 {
		args[capPorts] = mappings
	}
	limits, spec := object{}, t.Group.GetNetwork()
	for direction, mbit := range map[string]uint32{"ingress": spec.GetIngressMbit(), "egress": spec.GetEgressMbit()} {
		if bits := uint64(mbit) * 1e6; bits > 0 {
			// The burst covers 10 ms, and at least two offloaded segments of 64 KiB.
			limits[direction+"Rate"], limits[direction+"Burst"] = bits, max(bits/100, 1<<20)
			args[capBandwidth] = limits
		}
	}
	return args
}

func isIPv6Only(p *berthv1.PortGrant) bool { return strings.Contains(p.Published().Address, ":") }
