package network

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"golang.org/x/sys/unix"
)

const dhcpPort = 67

// segment is a network with a DHCP server.
type segment struct {
	device  string
	gateway netip.Addr
	mtu     int
}

// serveDHCP answers the clients on a segment that have a lease, until stop is called.
func serveDHCP(s segment, leaseOf func(net.HardwareAddr) *lease) (stop func(), err error) {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var optErr error
		err := c.Control(func(fd uintptr) {
			// Without SO_NO_CHECK, dhclient drops replies whose checksum virtio has offloaded.
			optErr = errors.Join(unix.BindToDevice(int(fd), s.device), unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_NO_CHECK, 1),
				unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1)) // see bindSocket
		})
		return errors.Join(err, optErr)
	}}
	conn, err := config.ListenPacket(context.Background(), "udp4", fmt.Sprint(":", dhcpPort))
	if err != nil {
		return nil, err
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		buf := make([]byte, 1500)
		for {
			n, _, err := conn.ReadFrom(buf)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			request, err := dhcpv4.FromBytes(buf[:n])
			if err != nil {
				continue
			}
			if reply := dhcpReply(request, leaseOf(request.ClientHWAddr), s); reply != nil {
				_, _ = conn.WriteTo(reply.ToBytes(), &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ClientPort})
			}
		}
	})
	return func() { conn.Close(); wg.Wait() }, nil
}

// dhcpReply returns the reply to a request, or nil for none. Leases never expire, so a guest keeps
// its address while the agent is down.
func dhcpReply(request *dhcpv4.DHCPv4, l *lease, on segment) *dhcpv4.DHCPv4 {
	gateway := net.IP(on.gateway.AsSlice())
	reply, err := dhcpv4.NewReplyFromRequest(request, dhcpv4.WithOption(dhcpv4.OptServerIdentifier(gateway)))
	if l == nil || err != nil {
		return nil
	}
	address := net.IP(l.address.Addr().AsSlice())
	switch kind := request.MessageType(); {
	case kind == dhcpv4.MessageTypeDiscover:
		reply.UpdateOption(dhcpv4.OptMessageType(dhcpv4.MessageTypeOffer))
	case kind != dhcpv4.MessageTypeRequest:
		return nil
	case address.Equal(request.RequestedIPAddress()) || address.Equal(request.ClientIPAddr):
		reply.UpdateOption(dhcpv4.OptMessageType(dhcpv4.MessageTypeAck))
	default: // the guest remembers the address of a previous allocation
		reply.UpdateOption(dhcpv4.OptMessageType(dhcpv4.MessageTypeNak))
		return reply
	}
	reply.YourIPAddr = address
	reply.UpdateOption(dhcpv4.OptSubnetMask(net.CIDRMask(l.address.Bits(), 32)))
	reply.UpdateOption(dhcpv4.OptRouter(gateway))
	reply.UpdateOption(dhcpv4.Option{Code: dhcpv4.OptionInterfaceMTU, Value: dhcpv4.Uint16(on.mtu)})
	dhcpv4.WithLeaseTime(math.MaxUint32)(reply)
	dhcpv4.WithDomainSearchList(l.conf.searches...)(reply)
	var servers []net.IP
	for _, s := range l.conf.servers {
		if s.Addr().Is4() {
			servers = append(servers, s.Addr().AsSlice())
		}
	}
	if len(servers) > 0 {
		reply.UpdateOption(dhcpv4.OptDNS(servers...))
	}
	if l.hostname != "" {
		reply.UpdateOption(dhcpv4.OptHostName(l.hostname))
	}
	return reply
}
