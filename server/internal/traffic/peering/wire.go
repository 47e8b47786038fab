package peering

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/berthd/berth/internal/lib/invisible"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	alpn = "berth-peering"
	// Sizes of a message in bytes. The largest holds all exported services.
	maxHello, maxMessage = 4 << 10, 512 << 10
)

// versions is a range of versions of the link's protocol.
type versions struct{ min, max uint32 }

func (m *Manager) hello() *berthv1.LinkHello {
	return &berthv1.LinkHello{Region: m.cfg.Region, MinProtocol: m.protocol.min, MaxProtocol: m.protocol.max, Version: m.cfg.Version}
}

// checkProtocol returns a failure if the sender of a hello supports none of this cluster's versions.
func (m *Manager) checkProtocol(h *berthv1.LinkHello) *failure {
	switch release := printable(h.GetVersion()); {
	case h.GetMaxProtocol() < m.protocol.min:
		return failed(stateIncompatible, "the peer runs Berth %s, which is too old (protocol %d; this cluster needs %d); upgrade the peer", release, h.GetMaxProtocol(), m.protocol.min)
	case h.GetMinProtocol() > m.protocol.max:
		return failed(stateIncompatible, "the peer runs Berth %s, which needs protocol %d (this cluster has %d); upgrade this cluster", release, h.GetMinProtocol(), m.protocol.max)
	}
	return nil
}

// failure is why a link does not work. Its reason is stored, so it must not vary between attempts.
type failure struct {
	// state is stateIncompatible, stateRefused, stateEnded, or "" for a fault of the network.
	state, reason string
}

func failed(state, format string, args ...any) *failure {
	return &failure{state, fmt.Sprintf(format, args...)}
}

func (f *failure) Error() string { return f.reason }

// text returns the reason of a failure that may be nil.
func (f *failure) text() string {
	if f == nil {
		return ""
	}
	return f.reason
}

// cause describes an error without its ports.
func cause(err error) string {
	var errno syscall.Errno
	var timeout net.Error
	var dns *net.DNSError
	switch {
	case errors.As(err, &dns):
		return "cannot resolve the name"
	case errors.Is(err, os.ErrDeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return "no response"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "the connection was closed"
	case errors.As(err, &errno):
		return errno.Error()
	}
	return printable(err.Error())
}

// printable limits text from a peer to one short line.
func printable(text string) string { return invisible.Line(text, 200) }

// progressConn fails a read or write that makes no progress, so that a slow link can carry a large message.
type progressConn struct {
	net.Conn
	timeout time.Duration
}

func (c progressConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(c.timeout)) // Read reports a closed connection
	return c.Conn.Read(b)
}

// Write receives one TLS record at a time.
func (c progressConn) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(c.timeout))
	return c.Conn.Write(b)
}

// wire is a connection that carries messages. One goroutine may send while another receives.
type wire struct {
	*tls.Conn
	in  *bufio.Reader
	out *bufio.Writer
}

func newWire(conn *tls.Conn) *wire {
	return &wire{conn, bufio.NewReader(conn), bufio.NewWriter(conn)}
}

// send returns the size of the message.
func (w *wire) send(m *berthv1.LinkMessage) (int, error) {
	n, err := protodelim.MarshalTo(w.out, m)
	if err == nil {
		err = w.out.Flush()
	}
	return n, err
}

func (w *wire) receive(limit int64) (*berthv1.LinkMessage, error) {
	m := &berthv1.LinkMessage{}
	return m, protodelim.UnmarshalOptions{MaxSize: limit}.UnmarshalFrom(w.in, m)
}

func (w *wire) sendHello(h *berthv1.LinkHello) error {
	_, err := w.send(&berthv1.LinkMessage{Body: &berthv1.LinkMessage_Hello{Hello: h}})
	return err
}
