package ranks

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/network/nodenet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The members of a gang on their nodes' bridges are connected by VXLAN. Each member has the device in its own network
// namespace, and receives on a mapped UDP port. The tunnel therefore changes nothing on the host, passes the same
// firewall rules as any published port, and ends with the namespace.

const (
	tunnelDevice = "gang0"
	// tunnelOverhead covers the Ethernet, VXLAN, UDP and IPv6 headers.
	tunnelOverhead = 70
)

// tunnelEnv makes collective libraries use the tunnel. They would otherwise choose eth0, whose address is private to the node.
var tunnelEnv = map[string]string{
	"NCCL_SOCKET_IFNAME": tunnelDevice, "GLOO_SOCKET_IFNAME": tunnelDevice, "TP_SOCKET_IFNAME": tunnelDevice,
	"OMPI_MCA_btl_tcp_if_include": tunnelDevice, "OMPI_MCA_oob_tcp_if_include": tunnelDevice, "PRTE_MCA_prte_if_include": tunnelDevice,
}

func tunneled(roster *berthv1.GangRoster) bool { return roster.GetMembers()[0].GetTunnel() != "" }

// tunnel is one member's end.
type tunnel struct {
	// inside runs a function in the member's network namespace.
	inside func(func() error) error
	// addresses are the member's own on the bridge.
	addresses []netip.Prefix
	id        int
}

func (h Hook) tunnelOf(t *hook.Task) tunnel {
	sum := sha256.Sum256(fmt.Append(nil, t.Job.GetNamespace(), t.Job.GetName(), t.Job.GetCreateRevision()))
	network := t.Resolved.Network
	inside := func(f func() error) error { return h.InNamespace(network.Namespace, f) }
	return tunnel{inside, network.Addresses, int(binary.BigEndian.Uint32(sum[:]) >> 8)}
}

// connect creates the device if necessary, and points it at the roster's members.
func (t tunnel) connect(roster *berthv1.GangRoster) error {
	return t.inside(func() error {
		link, err := t.device(roster.GetMembers()[roster.GetRank()])
		if err != nil {
			return fmt.Errorf("creating the gang's tunnel: %w", err)
		}
		for rank, m := range roster.GetMembers() {
			if rank == int(roster.GetRank()) {
				continue
			}
			if err := t.addPeer(link, m); err != nil {
				return fmt.Errorf("connecting the gang's tunnel to rank %d: %w", rank, err)
			}
		}
		return nil
	})
}

// local returns the member's address on the bridge, in the IP version of a node's address.
func (t tunnel) local(node netip.Addr) (netip.Prefix, error) {
	i := slices.IndexFunc(t.addresses, func(p netip.Prefix) bool { return p.Addr().Is4() == node.Is4() })
	if i < 0 {
		return netip.Prefix{}, fmt.Errorf("the bridge has no subnet that can reach %s; set agent.network.subnet6", node)
	}
	return t.addresses[i], nil
}

func (t tunnel) device(own *berthv1.GangMember) (netlink.Link, error) {
	endpoint, err := netip.ParseAddrPort(own.GetTunnel())
	if err != nil {
		return nil, err
	}
	local, localErr := t.local(endpoint.Addr())
	uplink, err := netlink.LinkByName("eth0")
	if err = errors.Join(localErr, err); err != nil {
		return nil, err
	}
	if err := t.add(own.GetMac(), uplink.Attrs().MTU-tunnelOverhead, netip.AddrPortFrom(local.Addr(), endpoint.Port())); err != nil && !errors.Is(err, unix.EEXIST) {
		return nil, err
	}
	link, err := netlink.LinkByName(tunnelDevice)
	if err != nil {
		return nil, err
	}
	// Only frames for the member's MAC address may reach its sockets; see nodenet.GangMAC.
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/"+tunnelDevice+"/disable_ipv6", []byte("1"), 0) // missing without IPv6
	address := &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP(own.GetAddress()), Mask: net.CIDRMask(nodenet.GangSubnet.Bits(), 32)}}
	return link, errors.Join(os.WriteFile("/proc/sys/net/ipv4/conf/"+tunnelDevice+"/drop_unicast_in_l2_multicast", []byte("1"), 0),
		netlink.AddrReplace(link, address), netlink.LinkSetARPOff(link), netlink.LinkSetUp(link))
}

// add creates the device. Its packets have no UDP checksum, because NAT corrupts that while the inner one is
// offloaded. netlink.Vxlan cannot turn it off.
func (t tunnel) add(mac []byte, mtu int, local netip.AddrPort) error {
	request := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	request.AddData(nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(tunnelDevice)))
	request.AddData(nl.NewRtAttr(unix.IFLA_ADDRESS, mac))
	request.AddData(nl.NewRtAttr(unix.IFLA_MTU, nl.Uint32Attr(uint32(mtu))))
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(nl.IFLA_INFO_KIND, nl.NonZeroTerminated("vxlan"))
	data := info.AddRtAttr(nl.IFLA_INFO_DATA, nil)
	data.AddRtAttr(nl.IFLA_VXLAN_ID, nl.Uint32Attr(uint32(t.id)))
	data.AddRtAttr(nl.IFLA_VXLAN_PORT, binary.BigEndian.AppendUint16(nil, local.Port()))
	data.AddRtAttr(nl.IFLA_VXLAN_LEARNING, []byte{0})
	if local.Addr().Is4() {
		data.AddRtAttr(nl.IFLA_VXLAN_LOCAL, local.Addr().AsSlice())
		data.AddRtAttr(nl.IFLA_VXLAN_UDP_CSUM, []byte{0})
	} else {
		data.AddRtAttr(nl.IFLA_VXLAN_LOCAL6, local.Addr().AsSlice())
		data.AddRtAttr(nl.IFLA_VXLAN_UDP_ZERO_CSUM6_TX, []byte{1})
		data.AddRtAttr(nl.IFLA_VXLAN_UDP_ZERO_CSUM6_RX, []byte{1})
	}
	request.AddData(info)
	_, err := request.Execute(unix.NETLINK_ROUTE, 0)
	return err
}

// addPeer adds a member's MAC address, and the endpoint to which its frames are sent.
func (t tunnel) addPeer(link netlink.Link, m *berthv1.GangMember) error {
	endpoint, err := netip.ParseAddrPort(m.GetTunnel())
	if err != nil {
		return err
	}
	if endpoint.Addr().IsLoopback() { // the gateway stands for the node's loopback address
		endpoint = netip.AddrPortFrom(t.addresses[0].Masked().Addr().Next(), endpoint.Port())
	}
	// netlink.Neigh has no field for the port.
	request := nl.NewNetlinkRequest(unix.RTM_NEWNEIGH, unix.NLM_F_CREATE|unix.NLM_F_REPLACE|unix.NLM_F_ACK)
	request.AddData(&netlink.Ndmsg{Family: unix.AF_BRIDGE, Index: uint32(link.Attrs().Index), State: netlink.NUD_PERMANENT, Flags: netlink.NTF_SELF})
	request.AddData(nl.NewRtAttr(netlink.NDA_LLADDR, m.GetMac()))
	request.AddData(nl.NewRtAttr(netlink.NDA_DST, endpoint.Addr().AsSlice()))
	request.AddData(nl.NewRtAttr(netlink.NDA_PORT, binary.BigEndian.AppendUint16(nil, endpoint.Port())))
	if _, err := request.Execute(unix.NETLINK_ROUTE, 0); err != nil {
		return err
	}
	return netlink.NeighSet(&netlink.Neigh{LinkIndex: link.Attrs().Index, State: netlink.NUD_PERMANENT, IP: net.ParseIP(m.GetAddress()), HardwareAddr: m.GetMac()})
}

// followMembers keeps the tunnel pointed at the members of a gang that replaces them one by one.
func (h Hook) followMembers(t *hook.Task) {
	if !t.Job.TunnelsGang(t.Group) || t.Job.RestartsTogether(t.Group) {
		return
	}
	end, topic := h.tunnelOf(t), berthv1.GangTopic(t.ID)
	t.Go(func(ctx context.Context) {
		s := h.Catalog.Subscribe()
		defer s.Close()
		s.Want([]*berthv1.Topic{topic})
		for {
			if roster := s.Get(topic).GetGang(); len(roster.GetMembers()) > 0 && tunneled(roster) {
				if err := end.connect(roster); err != nil && ctx.Err() == nil {
					h.Log.Warn("cannot update the tunnel of a gang", "alloc_id", topic.GetGangOf(), "error", err)
				}
			}
			select {
			case <-s.C:
			case <-ctx.Done():
				return
			}
		}
	})
}
