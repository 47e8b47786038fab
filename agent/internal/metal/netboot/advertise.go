package netboot

import (
	"encoding/binary"
	"net"
	"slices"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
)

// advertiseNoRouter sends an IPv6 router advertisement without routes or prefixes to one MAC
// address. iPXE otherwise waits 15 s for one before it loads its script.
func advertiseNoRouter(link *net.Interface, to net.HardwareAddr) error {
	mac := link.HardwareAddr
	if len(mac) != 6 || len(to) != 6 {
		return nil
	}
	// iPXE drops a unicast frame unless it is for one of its own addresses.
	source, destination := linkLocal(mac), linkLocal(to)
	advertisement := icmp.Message{Type: ipv6.ICMPTypeRouterAdvertisement, Body: &icmp.RawBody{Data: make([]byte, 12)}}
	body, err := advertisement.Marshal(icmp.IPv6PseudoHeader(source, destination))
	if err != nil {
		return err
	}
	const version, hopLimit = 6 << 4, 255
	header := []byte{version, 0, 0, 0, 0, byte(len(body)), unix.IPPROTO_ICMPV6, hopLimit}

	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IPV6))
	address := &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: link.Index, Halen: 6}
	copy(address.Addr[:], to)
	return unix.Sendto(fd, slices.Concat(header, source, destination, body), 0, address)
}

// linkLocal returns the IPv6 link-local address that is derived from a MAC address.
func linkLocal(mac net.HardwareAddr) net.IP {
	return net.IP{0: 0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}
}
