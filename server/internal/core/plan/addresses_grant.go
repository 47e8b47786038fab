package plan

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/network/ipam"
)

// defaultRendezvousPort is the port of a gang member on a tenant network, unless it declares one.
const defaultRendezvousPort = 29500

// grantAddresses returns a copy of an assignment with the attachments and ports of a request. If
// the request is refused, the copy has no attachments, and the FSM refuses it.
func (l *Loop) grantAddresses(a *berthv1.Assignment, r ipam.Request) (*berthv1.Assignment, *ipam.Refusal) {
	grants, refusal := l.addresses.Grant(l.view, r)
	a = proto.CloneOf(a)
	if a.Attachments, a.Ports = grants, nil; refusal != nil {
		return a, refusal
	}
	address := grants[0].IPs()[0].String()
	for _, p := range r.Job.WithRendezvousPort(r.Group).GetNetwork().GetPorts() {
		number := cmp.Or(p.GetTo(), defaultRendezvousPort)
		a.Ports = append(a.Ports, &berthv1.PortGrant{
			Name: p.GetName(), Port: number, To: number, Protocol: p.GetProtocol(), Count: p.GetCount(), Address: address, HostAddress: address,
		})
	}
	return a, nil
}

// holdAddresses records that an entry carries the attachments of an assignment.
func (e *entry) holdAddresses(namespace string, a *berthv1.Assignment) {
	for _, g := range a.GetAttachments() {
		e.addresses = append(e.addresses, addressGrant{namespace, g})
	}
}

// settleAddresses drops the grants of completed proposals. The view must be newer than those.
func (l *Loop) settleAddresses(now time.Time) {
	for _, s := range l.settled {
		l.addresses.Settle(s.namespace, s.grant)
		if l.view.Port(s.namespace, s.grant.GetNetwork(), s.grant.GetPort()) == nil {
			l.wakeAddressWaiters(ipam.Network{Namespace: s.namespace, Name: s.grant.GetNetwork()}, now)
		}
	}
	l.settled = nil
}

// applyNetworkChange wakes the jobs that a change to a port, a network or a job may unblock.
func (l *Loop) applyNetworkChange(c *state.Change, now time.Time) {
	switch before := c.Before().(type) {
	case *berthv1.NetworkPort:
		if after, _ := c.Item().(*berthv1.NetworkPort); after == nil || len(after.GetHolders()) < len(before.GetHolders()) {
			l.wakeAddressWaiters(ipam.Network{Namespace: c.Namespace, Name: before.GetGrant().GetNetwork()}, now)
		}
	case *berthv1.Job: // it may no longer declare an address
		if after, _ := c.Item().(*berthv1.Job); len(l.addressWaiters) > 0 && after.GetVersion() != before.GetVersion() {
			for _, name := range networkkind.Network.UsedBy(before) {
				l.wakeAddressWaiters(ipam.Network{Namespace: c.Namespace, Name: name}, now)
			}
		}
	default:
		old, _ := before.(*berthv1.Resource)
		after, _ := c.Item().(*berthv1.Resource)
		if network, _ := old.VirtualAddresses(); network != "" { // it may have released an address
			l.wakeAddressWaiters(ipam.Network{Namespace: c.Namespace, Name: network}, now)
		}
		if r := cmp.Or(after, old); r.GetKind() == networkkind.Network.Name && old.GetGeneration() != after.GetGeneration() {
			key := ipam.Network{Namespace: c.Namespace, Name: r.GetName()}
			if after == nil {
				l.addresses.DeleteNetwork(key)
			}
			l.wakeAddressWaiters(key, now)
		}
	}
}

func (l *Loop) wakeAddressWaiters(network ipam.Network, now time.Time) {
	for key := range l.addressWaiters[network] {
		if j := l.jobs[key]; j != nil {
			j.spec, j.explained = nil, time.Time{} // the network's node requirements and the reason may differ now
			l.retry(j, now)
		}
	}
	delete(l.addressWaiters, network)
}

// physicalNetworks returns the physical networks that a group's nodes must be connected to. For
// machines, the name includes the VLAN.
func physicalNetworks(view *state.View, namespace string, g *berthv1.Group) (names []string) {
	for _, attach := range g.GetNetwork().GetAttachments() {
		physical := networkkind.Network.Spec(view.Resource(networkkind.Network.Ref(namespace, attach.GetNetwork()))).GetPhysical()
		if physical != nil && g.MetalTask() != nil {
			names = append(names, berthv1.PhysicalSegment(physical.GetName(), physical.GetVlan()))
		} else if physical != nil && !slices.Contains(names, physical.GetName()) {
			names = append(names, physical.GetName())
		}
	}
	return names
}

// checkAddresses returns an error if a trial refuses a request.
func checkAddresses(view *state.View, trial *ipam.Allocator, r ipam.Request) error {
	if _, refusal := trial.Grant(view, r); refusal != nil {
		return problem.New(problem.Exhausted, "network", "%s", refusal.Reason).WithRemedy("%s", refusal.Remedy)
	}
	return nil
}
