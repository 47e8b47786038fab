package berthv1

import (
	"fmt"
	"net/netip"
	"slices"
)

// Node attributes for tenant networks. Package internal/network/tenantnet describes their values.
const (
	AttributeOVNDatapath = "ovn.datapath"
	AttributeOVNProblem  = "ovn.problem"
	AttributeOVNPhysical = "ovn.physical."
)

// Attachment returns the group's attach block for a network, or nil.
func (g *Group) Attachment(network string) *NetworkAttach {
	return onNetwork(g.GetNetwork().GetAttachments(), network)
}

// Attachment returns the grant on a network, or nil.
func (x *Assignment) Attachment(network string) *AttachmentGrant {
	return onNetwork(x.GetAttachments(), network)
}

func onNetwork[T interface{ GetNetwork() string }](list []T, network string) (none T) {
	if i := slices.IndexFunc(list, func(a T) bool { return a.GetNetwork() == network }); i >= 0 {
		return list[i]
	}
	return none
}

// IsFixed reports whether the block sets an address or a MAC address.
func (x *NetworkAttach) IsFixed() bool {
	return x.GetAddress() != "" || len(x.GetAddresses()) > 0 || x.GetMac() != ""
}

// FixedAddresses returns the valid fixed addresses of all instances.
func (x *NetworkAttach) FixedAddresses() (all []netip.Addr) {
	for _, text := range append([]string{x.GetAddress()}, x.GetAddresses()...) {
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a)
		}
	}
	return all
}

// FixedAddressesOf returns the fixed addresses of one instance, at most one per family.
func (x *NetworkAttach) FixedAddressesOf(index uint32) (own []netip.Addr) {
	seen := map[bool]uint32{}
	for _, a := range x.FixedAddresses() {
		if seen[a.Is4()] == index {
			own = append(own, a)
		}
		seen[a.Is4()]++
	}
	return own
}

// DeclaredAddresses returns the fixed addresses, and the single addresses among allowed_addresses.
// They are never assigned automatically.
func (x *NetworkAttach) DeclaredAddresses() []netip.Addr {
	all := x.FixedAddresses()
	for _, text := range x.GetAllowedAddresses() {
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a)
		} else if p, _ := netip.ParsePrefix(text); p.IsSingleIP() {
			all = append(all, p.Addr())
		}
	}
	return all
}

// KeepsAddresses reports whether each instance of the group keeps its addresses on tenant networks
// across allocations.
func (x *Job) KeepsAddresses(g *Group) bool {
	attachments := g.GetNetwork().GetAttachments()
	return len(attachments) > 0 && x.GetType() == Job_service &&
		(g.GetStateful() != nil || g.GetPower() != nil || slices.ContainsFunc(attachments, (*NetworkAttach).IsFixed) || x.KeepsDisks(g.GetName()))
}

// IPs returns the addresses without their prefix lengths.
func (x *AttachmentGrant) IPs() (all []netip.Addr) {
	for _, text := range x.GetAddresses() {
		if p, err := netip.ParsePrefix(text); err == nil {
			all = append(all, p.Addr())
		}
	}
	return all
}

// Instance returns the name of the port's instance, such as "shop.web[0]".
func (x *NetworkPort) Instance() string {
	return fmt.Sprintf("%s.%s[%d]", x.GetJob(), x.GetGroup(), x.GetIndex())
}

// HeldBy reports whether an allocation uses the port.
func (x *NetworkPort) HeldBy(allocID string) bool {
	return slices.ContainsFunc(x.GetHolders(), func(h *PortHolder) bool { return h.GetAllocId() == allocID })
}

// BoundNodes returns the IDs of the nodes on which the port may carry traffic: that of the oldest
// holder, followed by the target of its live migration. Any other successor waits until the oldest
// holder has exited.
func (x *NetworkPort) BoundNodes() (ids []string) {
	for i, h := range x.GetHolders() {
		if i == 0 || h.GetIncoming() && !slices.Contains(ids, h.GetNodeId()) {
			ids = append(ids, h.GetNodeId())
		}
	}
	return ids
}
