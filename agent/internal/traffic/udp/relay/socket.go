package relay

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxDatagram exceeds the largest UDP payload.
	maxDatagram = 1 << 16
	// receiveBuffer absorbs bursts at a listener. The kernel limits it to net.core.rmem_max.
	receiveBuffer = 4 << 20
)

var buffers = sync.Pool{New: func() any { return new([maxDatagram]byte) }}

// setOptions lets a socket bind an address that another node holds, and lets routers fragment its IPv4
// packets, whose original sender would not receive their ICMP errors.
func setOptions(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1)
		_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DONT)
	})
}

func listen(address netip.AddrPort) (*net.UDPConn, error) {
	c, err := (&net.ListenConfig{Control: setOptions}).ListenPacket(context.Background(), "udp", address.String())
	if errors.Is(err, unix.EADDRINUSE) {
		return nil, fmt.Errorf("another program on the node listens on %s/udp", address)
	} else if err != nil {
		return nil, err
	}
	conn := c.(*net.UDPConn)
	_ = conn.SetReadBuffer(receiveBuffer)
	return conn, nil
}

// firstPort returns the lowest port for flows, or 0. The first quarter of the ephemeral range is left to
// the node's other programs, however many relays it runs.
var firstPort = sync.OnceValue(func() int {
	var low, high int
	text, _ := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	_, _ = fmt.Sscan(string(text), &low, &high)
	return low + (high-low)/4
})

// dial returns a socket that also reports an unreachable host, and not only a closed port.
func dial(address netip.AddrPort) (*net.UDPConn, error) {
	dialer := net.Dialer{Control: func(network, address string, c syscall.RawConn) error {
		return errors.Join(setOptions(network, address, c), c.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_RECVERR, 1)
			_ = unix.SetsockoptInt(int(fd), unix.SOL_IPV6, unix.IPV6_RECVERR, 1)                // fails for IPv4
			_ = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_LOCAL_PORT_RANGE, firstPort()) // fails before Linux 6.3
		}))
	}}
	return dialer.DialUDP(context.Background(), "udp", netip.AddrPort{}, address)
}

// unreachable reports whether an error shows that a server receives nothing.
func unreachable(err error) bool {
	return errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.ENETUNREACH)
}

// send never waits, so that a server whose queue is full does not delay the others.
func send(c syscall.RawConn, datagram []byte) (err error) {
	if closed := c.Control(func(fd uintptr) { _, err = unix.Write(int(fd), datagram) }); closed != nil {
		return closed
	}
	return err
}

// receive waits for a datagram and passes it to use. It holds no buffer while it waits, because a
// listener has thousands of idle flows.
func receive(c syscall.RawConn, use func([]byte)) (err error) {
	var buffer *[maxDatagram]byte
	var n int
	if waitErr := c.Read(func(fd uintptr) bool {
		buffer = buffers.Get().(*[maxDatagram]byte)
		if n, err = unix.Read(int(fd), buffer[:]); err != nil {
			buffers.Put(buffer)
		}
		return !errors.Is(err, unix.EAGAIN)
	}); waitErr != nil {
		return waitErr
	}
	if err == nil {
		use(buffer[:n])
		buffers.Put(buffer)
	}
	return err
}

// discardErrors empties the queue that IP_RECVERR fills. It shares the socket's receive buffer.
func discardErrors(c syscall.RawConn) {
	_ = c.Control(func(fd uintptr) {
		for err := error(nil); err == nil; {
			_, _, err = unix.Recvfrom(int(fd), nil, unix.MSG_ERRQUEUE)
		}
	})
}

// connections yields a listener's connections until it is closed, and closes each one afterwards.
func connections(l net.Listener) iter.Seq[net.Conn] {
	return func(yield func(net.Conn) bool) {
		for more := true; more; {
			switch conn, err := l.Accept(); {
			case errors.Is(err, net.ErrClosed):
				return
			case err != nil: // the process is out of descriptors or memory
				time.Sleep(100 * time.Millisecond)
			default:
				more = yield(conn)
				conn.Close()
			}
		}
	}
}
