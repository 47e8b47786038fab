// Package hostport connects to a port in the host's network namespace, but only if given processes listen on it.
// Drivers use it to reach a task without exposing the ports of the host or of other tasks.
package hostport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// socket is a TCP socket. An IPv4-mapped address is unmapped.
type socket struct {
	local, remote netip.AddrPort
	listening     bool
	inode         uint32
}

// Dial connects to the socket on which one of the processes listens at port.
func Dial(ctx context.Context, pids []int, port uint16) (net.Conn, error) {
	sockets, err := socketsAt(port)
	if err != nil {
		return nil, err
	}
	own := inodesOf(pids)
	err = problem.New(problem.Unavailable, "port", "the task does not listen on port %d", port)
	for _, address := range reachable(sockets, own) {
		conn, dialErr := new(net.Dialer).DialContext(ctx, "tcp", netip.AddrPortFrom(address, port).String())
		if dialErr != nil {
			err = problem.New(problem.Unavailable, "port", "connecting to port %d of the task: %w", port, dialErr)
			continue
		}
		// Another process may have taken the port meanwhile, or a NAT rule may have sent the connection elsewhere.
		from := conn.LocalAddr().(*net.TCPAddr)
		accepted := func(s socket) bool {
			return s.remote == addrPort(from.IP, uint16(from.Port)) && s.local.Addr() == address
		}
		if now, _ := socketsAt(port); slices.ContainsFunc(now, accepted) && !contested(now, own, address) {
			return conn, nil
		}
		_ = conn.Close()
		err = problem.New(problem.Unavailable, "port", "the connection to port %d did not reach the task", port)
	}
	return nil, err
}

// reachable returns the addresses at which only listeners with the inodes in own can accept a connection.
func reachable(sockets []socket, own map[uint32]bool) (addresses []netip.Addr) {
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	for _, s := range sockets {
		switch address := s.local.Addr(); {
		case !s.listening || !own[s.inode]:
		case address == netip.IPv4Unspecified():
			addresses = append(addresses, loopback)
		case address == netip.IPv6Unspecified():
			addresses = append(addresses, loopback, netip.IPv6Loopback())
		default:
			addresses = append(addresses, address)
		}
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	return slices.DeleteFunc(slices.Compact(addresses), func(address netip.Addr) bool { return contested(sockets, own, address) })
}

// contested reports whether a listener that is not in own could accept a connection to address.
func contested(sockets []socket, own map[uint32]bool, address netip.Addr) bool {
	return slices.ContainsFunc(sockets, func(s socket) bool {
		at := s.local.Addr()
		return s.listening && !own[s.inode] && (at == address || at.IsUnspecified() && (at.Is6() || address.Is4()))
	})
}

// socketsAt returns the TCP sockets with a local port.
func socketsAt(port uint16) (sockets []socket, err error) {
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		all, err := netlink.SocketDiagTCP(family)
		if err != nil && !(family == unix.AF_INET6 && errors.Is(err, unix.ENOENT)) { // the kernel may lack IPv6
			return nil, problem.New(problem.Unavailable, "", "listing the node's sockets: %w", err)
		}
		for _, s := range all {
			if s.ID.SourcePort == port {
				sockets = append(sockets, socket{addrPort(s.ID.Source, port), addrPort(s.ID.Destination, s.ID.DestinationPort), s.State == netlink.TCP_LISTEN, s.INode})
			}
		}
	}
	return sockets, nil
}

func addrPort(ip net.IP, port uint16) netip.AddrPort {
	address, _ := netip.AddrFromSlice(ip)
	return netip.AddrPortFrom(address.Unmap(), port)
}

// inodesOf returns the inodes of the sockets that the processes have open.
func inodesOf(pids []int) map[uint32]bool {
	inodes := map[uint32]bool{}
	for _, pid := range pids {
		dir := fmt.Sprintf("/proc/%d/fd/", pid)
		files, _ := os.ReadDir(dir) // the process may have exited
		for _, f := range files {
			var inode uint32
			target, _ := os.Readlink(dir + f.Name())
			if _, err := fmt.Sscanf(target, "socket:[%d]", &inode); err == nil {
				inodes[inode] = true
			}
		}
	}
	return inodes
}
