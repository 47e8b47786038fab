package northbound

import (
	"cmp"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/testkit/wiring"
)

var servedPorts = []string{"80/tcp", "81/tcp", "82/udp"}

const maxDatagram = 9000

// serve answers on servedPorts with "NAME CLIENT_ADDRESS". It pads a datagram to the size of the request.
func (f *fixture) serve(n wiring.Namespace, name string) {
	answer := func(client net.Addr) []byte {
		host, _, _ := net.SplitHostPort(client.String())
		return []byte(name + " " + host + ".")
	}
	for _, port := range []string{":80", ":81"} {
		l, err := n.Listen("tcp", port)
		f.check(err)
		f.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				c.Write(answer(c.RemoteAddr()))
				c.Close()
			}
		}()
	}
	c := f.listenUDP(n, "udp", ":82")
	go func() {
		buf := make([]byte, maxDatagram)
		for size, client, err := c.ReadFrom(buf); err == nil; size, client, err = c.ReadFrom(buf) {
			c.WriteTo(fmt.Appendf(nil, "%-*s", size, answer(client)), client)
		}
	}()
}

func (f *fixture) listenUDP(n wiring.Namespace, network, address string) (c net.PacketConn) {
	f.Helper()
	f.check(n.Do(func() (err error) { c, err = net.ListenPacket(network, address); return err }))
	f.Cleanup(func() { c.Close() })
	return c
}

// probe is a connection, and the start of the expected answer. "": no answer.
type probe struct {
	from     wiring.Namespace
	to, port string
	want     string
	comment  string
	size     int // of a datagram
	// flow, if set, sends on an open socket.
	flow func() string
}

func (p probe) try() string {
	if p.flow != nil {
		return p.flow()
	}
	number, protocol, _ := strings.Cut(p.port, "/")
	var c net.Conn
	deadline := time.Now().Add(700 * time.Millisecond)
	if p.from.Do(func() (err error) {
		c, err = (&net.Dialer{Deadline: deadline}).Dial(protocol, net.JoinHostPort(p.to, number))
		return err
	}) != nil {
		return ""
	}
	defer c.Close()
	c.SetDeadline(deadline)
	if protocol == "udp" {
		c.Write(make([]byte, max(p.size, 1)))
	}
	buf := make([]byte, 200)
	n, _ := c.Read(buf)
	return strings.TrimSpace(string(buf[:n]))
}

// expect repeats the probes until every expected answer has arrived, and the others had no answer
// in the same last round. A slow machine can delay it, but not fail it.
func (f *fixture) expect(probes ...probe) {
	f.Helper()
	f.sync()
	got := make([]string, len(probes))
	right := func(i int) bool {
		return strings.HasPrefix(got[i], probes[i].want) && (probes[i].want != "" || got[i] == "")
	}
	for deadline := time.Now().Add(timeout); ; {
		var wg sync.WaitGroup
		for i, p := range probes {
			if p.want == "" || !right(i) {
				wg.Go(func() { got[i] = p.try() })
			}
		}
		wg.Wait()
		var wrong []string
		for i, p := range probes {
			if !right(i) {
				wrong = append(wrong, fmt.Sprintf("%s to %s %s: got %q, want %q", cmp.Or(p.comment, fmt.Sprint("probe ", i)), p.to, p.port, got[i], p.want))
			}
		}
		if len(wrong) == 0 {
			return
		} else if time.Now().After(deadline) {
			f.Fatal(strings.Join(wrong, "\n"))
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// tap sends and receives raw frames on a device.
type tap struct {
	f  *fixture
	fd int
}

func (f *fixture) tap(n wiring.Namespace, device string) tap {
	f.Helper()
	t := tap{f: f}
	f.check(n.Do(func() error {
		link, err := net.InterfaceByName(device)
		if err != nil {
			return err
		}
		if t.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
			return err
		}
		return unix.Bind(t.fd, &unix.SockaddrLinklayer{Protocol: unix.ETH_P_ALL << 8, Ifindex: link.Index})
	}))
	f.Cleanup(func() { unix.Close(t.fd) })
	return t
}

func (t tap) send(frame []byte) {
	_, err := unix.Write(t.fd, frame)
	t.f.check(err)
}

// until calls send until a frame contains want, and returns all the frames up to that one.
func (t tap) until(want string, send func()) (frames []string) {
	t.f.Helper()
	t.f.eventually(func() string {
		send()
		time.Sleep(50 * time.Millisecond)
		buf := make([]byte, 2000)
		for n, err := unix.Read(t.fd, buf); err == nil; n, err = unix.Read(t.fd, buf) {
			if frames = append(frames, string(buf[:n])); strings.Contains(string(buf[:n]), want) {
				return "found"
			}
		}
		return fmt.Sprintf("no frame with %q", want)
	}, "found")
	return frames
}

// udpFrame returns a frame with a UDP datagram. VLAN 0 is untagged.
func udpFrame(fromMAC, toMAC string, vlan int, from, to string, port int, payload string) []byte {
	src, _ := net.ParseMAC(fromMAC)
	frame, _ := net.ParseMAC(toMAC)
	if frame = append(frame, src...); vlan != 0 {
		frame = append(frame, 0x81, 0, byte(vlan>>8), byte(vlan))
	}
	header := []byte{0x45, 0, 0, byte(28 + len(payload)), 0, 0, 0, 0, 64, 17, 0, 0}
	header = append(append(header, net.ParseIP(from).To4()...), net.ParseIP(to).To4()...)
	sum := 0
	for i := 0; i < len(header); i += 2 {
		sum += int(header[i])<<8 | int(header[i+1])
	}
	sum = ^(sum&0xffff + sum>>16)
	header[10], header[11] = byte(sum>>8), byte(sum)
	frame = append(append(frame, 0x08, 0), header...)
	return append(append(frame, 0x30, 0x39, byte(port>>8), byte(port), 0, byte(8+len(payload)), 0, 0), payload...)
}

func (f *fixture) sendUDP(n wiring.Namespace, to, payload string) {
	c, err := n.Dial(f.Context(), "udp", to)
	f.check(err)
	c.Write([]byte(payload))
	c.Close()
}
