package ipam

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// network is a decoded network.
type network struct {
	// revisions are those of the specs of the network and of the ovn resource.
	revisions [2]uint64
	subnets   []tenantnet.Subnet
	pools     [][]tenantnet.Range // by subnet
	// template has the fields that all grants share.
	template *berthv1.AttachmentGrant
}

// network returns a network, or nil if it does not exist or is being deleted.
func (a *Allocator) network(view *state.View, key Network) *network {
	r, ovn := view.Resource(networkkind.Network.Ref(key.Namespace, key.Name)), view.Resource(networkkind.OVN.Ref("", networkkind.OVN.FixedName))
	if r == nil || r.GetDeleteTime() != nil {
		return nil
	}
	revisions := [2]uint64{r.GetSpecRevision(), ovn.GetSpecRevision()}
	if n := a.networks[key]; n != nil && n.revisions == revisions {
		return n
	}
	spec := networkkind.Network.Spec(r)
	n := &network{revisions: revisions, subnets: networkkind.SubnetsOf(view, r), template: &berthv1.AttachmentGrant{
		Network: key.Name, Mtu: tenantnet.MTU(spec, networkkind.OVN.Spec(ovn)), DnsServers: spec.GetDnsServers(),
	}}
	for _, s := range n.subnets {
		n.pools = append(n.pools, s.Pool(spec))
		n.template.Routers = append(n.template.Routers, s.Router.String())
		if len(spec.GetDnsServers()) == 0 {
			n.template.DnsServers = append(n.template.DnsServers, s.DNS.String())
		}
	}
	a.networks[key] = n
	return n
}

// dropFormer drops a decoded network that reserves addresses for former subnets, whose last port may have
// gone since. It reports whether it did.
func (a *Allocator) dropFormer(key Network) bool {
	n := a.networks[key]
	if n == nil || !slices.ContainsFunc(n.subnets, func(s tenantnet.Subnet) bool { return len(s.Former) > 0 }) {
		return false
	}
	delete(a.networks, key)
	return true
}

// Unassignable returns the reason why a workload cannot have an address on a network, or "".
func Unassignable(subnets []tenantnet.Subnet, network string, address netip.Addr) string {
	switch i := slices.IndexFunc(subnets, func(s tenantnet.Subnet) bool { return s.Prefix.Contains(address) }); {
	case i < 0:
		return fmt.Sprintf("address %s is not in a subnet of network %q", address, network)
	case !subnets[i].Assignable(address):
		return fmt.Sprintf("address %s is reserved on network %q", address, network)
	}
	return ""
}

// free returns the next free address of a pool, or the zero Addr.
func (c *chooser) free(pool []tenantnet.Range) netip.Addr {
	if len(pool) == 0 {
		return netip.Addr{}
	}
	cursor := c.cursor(subnetKey{c.key, pool[0].First.Is4()})
	if !cursor.IsValid() { // a new leader continues after the highest address
		cursor = c.view.LastUsedAddress(c.key.Namespace, c.key.Name, pool[len(pool)-1].Last)
	}
	for _, after := range []netip.Addr{cursor, {}} {
		for _, r := range pool {
			if !after.Less(r.First) {
				r.First = after.Next()
			}
			if address := c.firstFree(r); address.IsValid() {
				return address
			}
		}
	}
	if row := c.view.AllocRow(c.Leaving); row.Exists() {
		for _, address := range row.Assignment().Attachment(c.key.Name).IPs() {
			if !c.declared(address) && slices.ContainsFunc(pool, func(r tenantnet.Range) bool { return r.Contains(address) }) {
				return address
			}
		}
	}
	return netip.Addr{}
}

func (c *chooser) firstFree(r tenantnet.Range) netip.Addr {
	for address := r.First; ; address = address.Next() {
		if address = c.view.UnusedAddress(c.key.Namespace, c.key.Name, address); !r.Contains(address) {
			return netip.Addr{}
		}
		if !c.inFlight(claim{c.key, address.String()}) && !c.declared(address) {
			return address
		}
	}
}

// declared reports whether a job or a virtual IP names an address. The requesting version may not be in
// the view.
func (c *chooser) declared(address netip.Addr) bool {
	if c.view.AddressDeclared(c.key.Namespace, c.key.Name, address) || c.view.VirtualIPAt(c.key.Namespace, c.key.Name, address) != nil {
		return true
	}
	return c.view.Job(c.key.Namespace, c.Job.GetName()) != c.Job && slices.ContainsFunc(c.Job.GetGroups(), func(g *berthv1.Group) bool {
		return slices.Contains(g.Attachment(c.key.Name).DeclaredAddresses(), address)
	})
}

// Usage is the number of addresses of a subnet.
type Usage struct {
	Subnet netip.Prefix
	// Used counts all addresses that ports and virtual IPs have, and Free the unused ones in the network's ranges.
	Used, Free float64
}

// UsageOf returns the usage of each subnet of a network.
func UsageOf(view *state.View, r *berthv1.Resource) (all []Usage) {
	spec, used := networkkind.Network.Spec(r), addressesOn(view, r)
	for _, s := range networkkind.SubnetsOf(view, r) {
		u, pool := Usage{Subnet: s.Prefix}, s.Pool(spec)
		for _, span := range pool {
			u.Free += span.Size()
		}
		for _, address := range used {
			if s.Prefix.Contains(address) {
				u.Used++
			}
			if slices.ContainsFunc(pool, func(span tenantnet.Range) bool { return span.Contains(address) }) {
				u.Free--
			}
		}
		all = append(all, u)
	}
	return all
}
