package network

import (
	"errors"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxHeldRange is the largest range that stays bound, at up to four file descriptors per port.
// Larger ranges are only checked.
const maxHeldRange = 256

// mapping forwards a range of the node's ports to an allocation.
type mapping struct {
	Host berthv1.PortRange `json:"host"`
	// To is the first port in the allocation.
	To uint16 `json:"to"`
	// Gateway also maps the ports on the bridge's address, which stands for the node's loopback
	// address in the DNS answers that allocations get.
	Gateway bool `json:"gateway,omitempty"`
	// Direct lets other hosts reach the ports at the allocation's own address.
	Direct bool `json:"direct,omitempty"`
}

// mappingsOf returns the mappings that a task's group asks for.
func mappingsOf(t *hook.Task) (mappings []mapping) {
	for _, p := range t.Resolved.Ports {
		direct := slices.ContainsFunc(t.Group.GetServices(), func(s *berthv1.Service) bool {
			return s.GetAddressMode() == "alloc" && s.GetPort() == p.GetName()
		})
		mappings = append(mappings, mapping{Host: p.Published(), To: uint16(p.Target()), Direct: direct})
	}
	return mappings
}

// onNode returns the mappings for a node address. A node with a loopback address publishes
// nothing to other hosts, unless a port names its host address.
func onNode(mappings []mapping, nodeAddress string) []mapping {
	node, _ := netip.ParseAddr(nodeAddress)
	mappings = slices.Clone(mappings)
	for i := range mappings {
		m := &mappings[i]
		if m.Host.Address == "" && node.IsLoopback() {
			m.Host.Address = node.String()
		}
		m.Gateway = m.Host.Address == "127.0.0.1" || node.IsLoopback() && m.Host.Address == node.String()
		m.Direct = m.Direct && m.Host.SingleAddress() == ""
	}
	return mappings
}

// privatePorts returns the allocation's own ports that only mappings on loopback addresses lead to.
func privatePorts(requested []mapping) (private []berthv1.PortRange) {
	inside := func(m mapping) berthv1.PortRange {
		return berthv1.PortRange{First: m.To, Last: m.To + (m.Host.Last - m.Host.First), Protocol: m.Host.Protocol}
	}
	onLoopback := func(m mapping) bool {
		address, _ := netip.ParseAddr(m.Host.Address)
		return address.IsLoopback()
	}
	for _, m := range requested {
		if !slices.ContainsFunc(requested, func(other mapping) bool { return !onLoopback(other) && inside(other) == inside(m) }) {
			private = append(private, inside(m))
		}
	}
	return private
}

// portHolder binds mapped ports on the host. NAT would silently divert the traffic of a program
// that uses the same port. A bound socket detects such a program, and makes later ones fail with
// "address already in use".
type portHolder struct {
	mu      sync.Mutex
	sockets map[string][]int // by allocation ID
	// refused are ports that could not be bound. They are reported to the servers, because not
	// every user of a port is visible in /proc.
	refused []berthv1.PortRange
}

// hold replaces the ports that are bound for an allocation. After an error, none is bound.
func (h *portHolder) hold(allocID string, mappings []mapping) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	closeAll(h.sockets[allocID])
	delete(h.sockets, allocID)
	held := []int{}
	for _, m := range mappings {
		for i := range uint16(m.Host.Len()) {
			port := m.Host
			port.First, port.Last = m.Host.First+i, m.Host.First+i
			sockets, err := bindPort(port)
			if err != nil {
				closeAll(held)
				return h.refuse(port, err)
			}
			if m.Host.Len() > maxHeldRange {
				closeAll(sockets)
			} else {
				held = append(held, sockets...)
			}
		}
	}
	if h.sockets == nil {
		h.sockets = map[string][]int{}
	}
	if len(mappings) > 0 {
		h.sockets[allocID] = held
	}
	return nil
}

func (h *portHolder) refuse(port berthv1.PortRange, err error) error {
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		if !slices.Contains(h.refused, port) {
			h.refused = append(h.refused, port)
		}
		return problem.New(problem.Unsupported, "", "port %s is in use by a program on the host", port).
			WithRemedy("find it with ss -anp sport = :%d, or change the port's static, protocol or host_address", port.First)
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return problem.New(problem.Unavailable, "", "the node does not have the host address %s", port.Address)
	}
	return problem.New(problem.Unavailable, "", "binding port %s: %w", port, err)
}

// stillRefused returns the refused ports that are still in use.
func (h *portHolder) stillRefused() []berthv1.PortRange {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refused = slices.DeleteFunc(h.refused, func(port berthv1.PortRange) bool {
		sockets, err := bindPort(port)
		closeAll(sockets)
		return !errors.Is(err, unix.EADDRINUSE)
	})
	return slices.Clone(h.refused)
}

func (h *portHolder) holds(allocID string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.sockets[allocID] != nil
}

func (h *portHolder) release(allocID string) { _ = h.hold(allocID, nil) } // binds nothing, so it cannot fail

func (h *portHolder) releaseAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, sockets := range h.sockets {
		closeAll(sockets)
	}
	h.sockets = nil
}

// bindPort binds one port for each of its protocols and IP versions.
func bindPort(port berthv1.PortRange) (sockets []int, err error) {
	addresses := []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	if address, err := netip.ParseAddr(port.Address); err == nil {
		addresses = []netip.Addr{address}
	}
	for _, protocol := range port.Protocols() {
		for _, address := range addresses {
			fd, err := bindSocket(protocol, netip.AddrPortFrom(address, port.First))
			if err == nil {
				sockets = append(sockets, fd)
			} else if !errors.Is(err, unix.EAFNOSUPPORT) {
				closeAll(sockets)
				return nil, err
			}
		}
	}
	return sockets, nil
}

// bindSocket returns a bound socket. It does not listen, so that a port without its NAT rule
// refuses connections instead of passing checks.
func bindSocket(protocol string, at netip.AddrPort) (int, error) {
	family, kind := unix.AF_INET6, unix.SOCK_DGRAM
	var address unix.Sockaddr = &unix.SockaddrInet6{Addr: at.Addr().As16(), Port: int(at.Port())}
	if at.Addr().Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: at.Addr().As4(), Port: int(at.Port())}
	}
	reuse := 0
	if protocol == "tcp" {
		kind, reuse = unix.SOCK_STREAM, 1
	}
	fd, err := unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	if family == unix.AF_INET6 {
		err = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_V6ONLY, 1)
	}
	if at.Port() == dnsPort || at.Port() == dhcpPort {
		// The agent's own resolvers and DHCP server must be able to bind their addresses later.
		err = errors.Join(err, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1))
	}
	// SO_REUSEADDR ignores connections in TIME_WAIT. Clearing it afterwards excludes later listeners.
	err = errors.Join(err, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, reuse),
		unix.Bind(fd, address), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 0))
	if err != nil {
		closeAll([]int{fd})
		return 0, err
	}
	return fd, nil
}

func closeAll(sockets []int) {
	for _, fd := range sockets {
		_ = unix.Close(fd)
	}
}
