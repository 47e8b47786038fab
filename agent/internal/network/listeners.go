package network

import (
	"encoding/binary"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The layouts of inet_diag_req_v2 and inet_diag_msg. See sock_diag(7).
const (
	diagRequestSize, diagStatesAt              = 56, 4
	diagMessageSize, diagPortAt, diagAddressAt = 72, 4, 8
)

// tcpListeners asks the kernel for the listening sockets. /proc/net/tcp and netlink.SocketDiagTCP also
// walk the hash table of connections, which grows with the host's memory.
func tcpListeners() (ports []berthv1.PortRange, _ error) {
	for _, family := range []struct{ id, addressSize byte }{{unix.AF_INET, 4}, {unix.AF_INET6, 16}} {
		query := [diagRequestSize]byte{family.id, unix.IPPROTO_TCP}
		binary.NativeEndian.PutUint32(query[diagStatesAt:], 1<<netlink.TCP_LISTEN)
		req := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, unix.NLM_F_DUMP)
		req.AddRawData(query[:])
		messages, err := req.Execute(unix.NETLINK_INET_DIAG, nl.SOCK_DIAG_BY_FAMILY)
		if err != nil {
			return nil, err
		}
		for _, m := range messages {
			if len(m) < diagMessageSize {
				return nil, unix.EBADMSG
			}
			address, _ := netip.AddrFromSlice(m[diagAddressAt:][:family.addressSize])
			ports = append(ports, socketPort(netip.AddrPortFrom(address.Unmap(), binary.BigEndian.Uint16(m[diagPortAt:])), "tcp"))
		}
	}
	return ports, nil
}
