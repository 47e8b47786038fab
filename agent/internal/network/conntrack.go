package network

import (
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// deleteStaleFlows deletes the connection tracking entries that contradict the users' mappings. NAT
// rules see only the first packet of a flow, so a UDP client that keeps sending would otherwise
// never reach a new allocation.
func deleteStaleFlows(subnet netip.Prefix, users []bridgeUser) {
	family := netlink.InetFamily(unix.AF_INET)
	if subnet.Addr().Is6() {
		family = unix.AF_INET6
	}
	// Without ctnetlink, the entries expire when their clients pause.
	_, _ = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, staleFlows{subnet, users, localAddresses()})
}

type staleFlows struct {
	subnet netip.Prefix
	users  []bridgeUser
	local  []netip.Addr
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (s staleFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	wanted, reached := addressOf(flow.Forward.DstIP), addressOf(flow.Reverse.SrcIP)
	if flow.Forward.Protocol != unix.IPPROTO_UDP || !wanted.IsLoopback() && !slices.Contains(s.local, wanted) {
		return false
	}
	if wanted != reached {
		return s.subnet.Contains(reached) && !slices.ContainsFunc(s.users, func(u bridgeUser) bool { return slices.Contains(u.Addresses, reached) })
	}
	port := berthv1.PortRange{First: flow.Forward.DstPort, Last: flow.Forward.DstPort, Protocol: "udp", Address: wanted.String()}
	return slices.ContainsFunc(s.users, func(u bridgeUser) bool {
		return slices.ContainsFunc(u.Mappings, func(m mapping) bool {
			return m.Host.Conflicts(port) || m.Gateway && s.subnet.Contains(wanted) && m.Host.First <= port.First && port.First <= m.Host.Last
		})
	})
}

func addressOf(ip net.IP) netip.Addr {
	address, _ := netip.AddrFromSlice(ip)
	return address.Unmap()
}

// localAddresses returns the addresses of all interfaces, or none if they cannot be listed.
func localAddresses() (all []netip.Addr) {
	addresses, _ := net.InterfaceAddrs()
	for _, a := range addresses {
		if subnet, ok := a.(*net.IPNet); ok {
			all = append(all, addressOf(subnet.IP))
		}
	}
	return all
}
