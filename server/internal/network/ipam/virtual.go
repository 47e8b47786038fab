package ipam

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Virtual returns the addresses that a virtual IP should have on its network, one in each subnet. A
// virtual IP keeps those in its status. New ones come from the end of the pool, far from the grants
// that the plan loop has in flight, and are added to chosen. If a subnet has no address, the error says why.
func Virtual(view *state.View, r *berthv1.Resource, network *berthv1.TenantNetwork, chosen map[netip.Addr]bool) (addresses []netip.Addr, err error) {
	name, known := r.RequestedVirtualAddresses()
	if on, stored := r.VirtualAddresses(); on == name {
		given := resource.HandedOver(view, r, stored)
		known = append(known, slices.DeleteFunc(stored, func(a netip.Addr) bool { return slices.Contains(given, a) })...)
	}
	namespace := r.GetNamespace()
	free := func(a netip.Addr) bool {
		return !chosen[a] && view.PortAt(namespace, name, a) == nil && view.VirtualIPAt(namespace, name, a) == nil && !view.AddressDeclared(namespace, name, a)
	}
	for k, s := range tenantnet.Subnets(network) {
		if i := slices.IndexFunc(known, s.Prefix.Contains); i >= 0 {
			addresses = append(addresses, known[i])
		} else if a := lastIn(tenantnet.WithFormer(network, view.Ports(namespace, name))[k].Pool(network), free); a.IsValid() {
			addresses, chosen[a] = append(addresses, a), true
		} else {
			err = fmt.Errorf("network %q has no free address in %s; widen its ranges, or purge other jobs on it", name, s.Prefix)
		}
	}
	return addresses, err
}

// lastIn returns the highest address of a pool that passes a test, or the zero Addr.
func lastIn(pool []tenantnet.Range, test func(netip.Addr) bool) netip.Addr {
	for _, r := range slices.Backward(pool) {
		for a := r.Last; r.Contains(a); a = a.Prev() {
			if test(a) {
				return a
			}
		}
	}
	return netip.Addr{}
}

// addressesOn returns the addresses of a network's ports and virtual IPs.
func addressesOn(view *state.View, network *berthv1.Resource) (all []netip.Addr) {
	for p := range view.Ports(network.GetNamespace(), network.GetName()) {
		all = append(all, p.GetGrant().IPs()...)
	}
	for r := range view.Resources(networkkind.VirtualIP.Name, network.GetNamespace()) {
		if on, addresses := r.VirtualAddresses(); on == network.GetName() {
			all = append(all, addresses...)
		}
	}
	return all
}
