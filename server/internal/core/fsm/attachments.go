package fsm

import (
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// checkAttachments returns an error unless an allocation of a group may hold the given grants on
// tenant networks. The allocation is new, or is changing its grant.
func (a *applier) checkAttachments(g *berthv1.Group, alloc *berthv1.Alloc, grants []*berthv1.AttachmentGrant) error {
	sameNetwork := func(attach *berthv1.NetworkAttach, grant *berthv1.AttachmentGrant) bool {
		return attach.GetNetwork() == grant.GetNetwork()
	}
	if !slices.EqualFunc(g.GetNetwork().GetAttachments(), grants, sameNetwork) {
		return problem.New(problem.Conflict, "assignment", "the grant's networks differ from the group's attach blocks")
	}
	for _, grant := range grants {
		if reason := a.attachmentConflict(alloc, grant); reason != "" {
			return problem.New(problem.Conflict, "network "+grant.GetNetwork(), "%s", reason).WithRemedy("plan again with newer state")
		}
	}
	return nil
}

func (a *applier) attachmentConflict(alloc *berthv1.Alloc, grant *berthv1.AttachmentGrant) string {
	namespace, name := alloc.GetNamespace(), grant.GetNetwork()
	network, own := a.Resource(networkkind.Network.Ref(namespace, name)), a.Port(namespace, name, grant.GetPort())
	switch other := a.PortWithMAC(namespace, name, grant.GetMac()); {
	case network == nil || network.GetDeleteTime() != nil:
		return "the network does not exist"
	case grant.GetPort() == "" || grant.GetMac() == "" || len(grant.GetAddresses()) == 0:
		return "the grant is incomplete"
	case other != nil && other != own:
		return "MAC address " + grant.GetMac() + " is held by " + other.Instance()
	case own == nil:
	case own.Instance() != alloc.Name():
		return "the port belongs to " + own.Instance()
	case len(own.GetHolders()) == 0:
	case !own.HeldBy(alloc.GetId()) && !own.HeldBy(alloc.GetPreviousAlloc()):
		return "the port is held by allocation " + own.GetHolders()[0].GetAllocId()
	case own.GetGrant().GetMac() != grant.GetMac() || !slices.Equal(own.GetGrant().GetAddresses(), grant.GetAddresses()):
		return "the addresses of a port in use cannot change"
	}
	subnets := tenantnet.Subnets(networkkind.Network.Spec(network))
	for _, text := range grant.GetAddresses() {
		p, _ := netip.ParsePrefix(text)
		kept := slices.Contains(own.GetGrant().GetAddresses(), text) // also after a widening
		if !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool {
			return (s.Prefix == p.Masked() || kept && s.Widens(p)) && s.Assignable(p.Addr())
		}) {
			return "address " + text + " is not assignable"
		}
		if other := a.PortAt(namespace, name, p.Addr()); other != nil && other != own {
			return "address " + text + " is held by " + other.Instance()
		}
		if v := a.VirtualIPAt(namespace, name, p.Addr()); v != nil {
			return "address " + text + " is held by virtual IP " + v.GetName()
		}
	}
	return ""
}

// gangAddresses holds the ports and addresses of the members of a gang that are not stored yet.
type gangAddresses map[[3]string]bool

// add records an allocation's attachments, and returns an error if another member has one of them.
func (seen gangAddresses) add(alloc *berthv1.Alloc) error {
	for _, g := range alloc.GetAssignment().GetAttachments() {
		names := []string{g.GetPort(), g.GetMac()}
		for _, address := range g.IPs() {
			names = append(names, address.String())
		}
		for _, name := range names {
			key := [3]string{alloc.GetNamespace(), g.GetNetwork(), name}
			if seen[key] {
				return problem.New(problem.Conflict, "network "+g.GetNetwork(), "the plan grants %s twice", name)
			}
			seen[key] = true
		}
	}
	return nil
}
