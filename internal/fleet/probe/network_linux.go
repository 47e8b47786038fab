package probe

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sort"
	"syscall"
	"time"
)

const (
	// magic starts every datagram, so that serve answers nothing else.
	magic = "berth-check"
	// smallPacket fits every link.
	smallPacket = 100
	maxPacket   = 65535
	// A first packet may wait for ARP, or for the switches to learn the new ports.
	firstAttempts, attempts = 20, 3
	// transferTimeout is how long a transfer may take beyond its duration.
	transferTimeout = 10 * time.Second
)

// serve echoes datagrams, and tells each TCP client how many bytes it has sent. Without a port, it only waits.
func serve(port string) error {
	for port == "" {
		time.Sleep(time.Hour)
	}
	packets, err := net.ListenPacket("udp", ":"+port)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", ":"+port)
	if err != nil {
		return err
	}
	go echo(packets)
	return sink(listener)
}

func echo(conn net.PacketConn) {
	for buf := make([]byte, maxPacket); ; {
		n, from, err := conn.ReadFrom(buf)
		if err != nil {
			return
		}
		if bytes.HasPrefix(buf[:n], []byte(magic)) {
			_, _ = conn.WriteTo(buf[:n], from) // the sender notices a loss
		}
	}
}

func sink(listener net.Listener) error {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			_ = conn.SetDeadline(time.Now().Add(2 * transferTimeout))
			var total int64
			for buf := make([]byte, 1<<20); ; {
				n, err := conn.Read(buf)
				if total += int64(n); err != nil {
					break
				}
			}
			_ = binary.Write(conn, binary.BigEndian, total) // the sender notices a failure
		}()
	}
}

// network tests the path to an address that serves. duration is the length of the transfer.
func network(address string, duration time.Duration) (r Result, err error) {
	conn, err := net.Dial("udp", address)
	if err != nil {
		return Result{Fault: NoReply}, err
	}
	defer conn.Close()
	p := pinger{conn: conn.(*net.UDPConn), wait: duration / 2}
	if r.MTU, err = p.forbidFragments(); err != nil {
		return r, err
	}
	if !p.returns(smallPacket, firstAttempts) {
		return Result{Fault: NoReply}, errors.New("no packet returns")
	}
	if r.Largest = r.MTU; !p.returns(r.MTU, attempts) {
		p.wait /= 4 // the path is known to work, and most attempts of the search are lost
		r.Fault, r.Largest = PacketSize, smallPacket+sort.Search(r.MTU-smallPacket, func(i int) bool { return !p.returns(smallPacket+i+1, attempts) })
		return r, fmt.Errorf("packets of %d bytes are lost, and the largest that passes has %d", r.MTU, r.Largest)
	}
	r.Value, err = transfer(address, duration)
	return r, err
}

// pinger sends datagrams to an echo.
type pinger struct {
	conn *net.UDPConn
	wait time.Duration
	// headers is the size of the IP and UDP headers.
	headers int
}

// forbidFragments returns the route's MTU. It makes the socket ignore ICMP's reports of a smaller one, because a
// workload cannot rely on those.
func (p *pinger) forbidFragments() (mtu int, err error) {
	level, discover, query := syscall.IPPROTO_IP, syscall.IP_MTU_DISCOVER, syscall.IP_MTU
	if p.headers = 28; p.conn.RemoteAddr().(*net.UDPAddr).IP.To4() == nil {
		level, discover, query, p.headers = syscall.IPPROTO_IPV6, syscall.IPV6_MTU_DISCOVER, syscall.IPV6_MTU, 48
	}
	raw, err := p.conn.SyscallConn()
	if err != nil {
		return 0, err
	}
	controlErr := raw.Control(func(fd uintptr) {
		if err = syscall.SetsockoptInt(int(fd), level, discover, syscall.IP_PMTUDISC_PROBE); err == nil {
			mtu, err = syscall.GetsockoptInt(int(fd), level, query)
		}
	})
	return min(mtu, maxPacket), errors.Join(controlErr, err)
}

// returns reports whether an IP packet of a size is echoed.
func (p *pinger) returns(size, attempts int) bool {
	packet, reply := make([]byte, size-p.headers), make([]byte, maxPacket)
	copy(packet, magic)
	for range attempts {
		deadline := time.Now().Add(p.wait)
		_ = p.conn.SetDeadline(deadline)
		_, err := p.conn.Write(packet)
		for n := 0; err == nil; {
			if n, err = p.conn.Read(reply); n == len(packet) { // others are late replies to earlier sizes
				return true
			}
		}
		time.Sleep(time.Until(deadline)) // an ICMP error arrives immediately, as when the peer does not listen yet
	}
	return false
}

// transfer returns the throughput of one TCP connection in bits per second.
func transfer(address string, duration time.Duration) (float64, error) {
	conn, err := net.DialTimeout("tcp", address, transferTimeout)
	if err != nil {
		return 0, fmt.Errorf("UDP passes, but TCP does not: %w", err)
	}
	defer conn.Close()
	start := time.Now()
	_ = conn.SetDeadline(start.Add(duration + transferTimeout))
	for buf := make([]byte, 256<<10); err == nil && time.Since(start) < duration; {
		_, err = conn.Write(buf)
	}
	var received int64
	if err == nil {
		err = errors.Join(conn.(*net.TCPConn).CloseWrite(), binary.Read(conn, binary.BigEndian, &received))
	}
	if err != nil {
		return 0, fmt.Errorf("a TCP transfer stalls: %w", err)
	}
	return 8 * float64(received) / time.Since(start).Seconds(), nil
}
