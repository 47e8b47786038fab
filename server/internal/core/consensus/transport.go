package consensus

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

// streamLayer is a raft.StreamLayer over TCP, with optional TLS. It tracks accepted connections so
// that Close can close them.
type streamLayer struct {
	net.Listener
	id        string
	advertise raft.ServerAddress
	server    *tls.Config
	client    *tls.Config
	ioTimeout time.Duration

	mu     sync.Mutex
	closed bool
	open   map[net.Conn]struct{}
}

func newStreamLayer(c Config) (*streamLayer, error) {
	s := &streamLayer{Listener: c.Listener, id: c.ID, server: c.ServerTLS, client: c.ClientTLS, ioTimeout: c.Timing.IO, open: map[net.Conn]struct{}{}}
	s.advertise = raft.ServerAddress(c.RaftAdvertise)
	if s.advertise == "" {
		s.advertise = raft.ServerAddress(c.Listener.Addr().String())
	}
	host, port, err := net.SplitHostPort(string(s.advertise))
	if err != nil {
		return nil, problem.New(problem.Invalid, "raft_advertise", "%q is not host:port: %w", s.advertise, err)
	}
	if ip := net.ParseIP(host); host == "" || port == "0" || ip != nil && ip.IsUnspecified() {
		return nil, problem.New(problem.Invalid, "raft_advertise", "other servers cannot reach %q", s.advertise).
			WithRemedy("set it to the host:port at which they reach this server's Raft listener")
	}
	return s, nil
}

// advertised is an advertised address, which may contain a host name.
type advertised string

func (advertised) Network() string  { return "tcp" }
func (a advertised) String() string { return string(a) }

// Addr implements net.Listener, and returns the advertised address.
func (s *streamLayer) Addr() net.Addr { return advertised(s.advertise) }

// preambleVersion is the first byte of every connection, inside TLS. It is followed by a length
// byte and the ID of the target server. Raft's messages do not name their recipient, and an empty
// server that replaced a server at the same address must not vote or acknowledge entries as that
// server.
const preambleVersion = 1

// errOtherServer refuses a connection that is meant for an earlier server at this address.
var errOtherServer = errors.New("wrong server")

// target combines a server's ID and address into the argument of Dial.
func target(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + string(address))
}

// hostPort removes the server ID, if any, from an address.
func hostPort(address raft.ServerAddress) raft.ServerAddress {
	return address[strings.LastIndex(string(address), "@")+1:]
}

// Dial implements raft.StreamLayer.
func (s *streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	i := strings.LastIndex(string(to), "@")
	if i < 0 {
		return nil, fmt.Errorf("%q does not include a server ID", to)
	}
	id, address := string(to[:i]), string(to[i+1:])
	conn, err := s.dial(ctx, address)
	if err != nil {
		return nil, err
	}
	_ = conn.SetWriteDeadline(time.Now().Add(timeout))
	if _, err := conn.Write(append([]byte{preambleVersion, byte(len(id))}, id...)); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, conn.SetWriteDeadline(time.Time{})
}

func (s *streamLayer) dial(ctx context.Context, address string) (net.Conn, error) {
	if s.client == nil {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	return (&tls.Dialer{Config: s.client}).DialContext(ctx, "tcp", address)
}

// Accept implements net.Listener.
func (s *streamLayer) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	in := &acceptedConn{Conn: conn, layer: s}
	if s.server != nil {
		in.Conn = tls.Server(conn, s.server)
	}
	in.preambleOnce = sync.OnceValue(in.readPreamble)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	s.open[in] = struct{}{}
	return in, nil
}

// Close implements net.Listener, and also closes accepted connections.
func (s *streamLayer) Close() error {
	err := s.Listener.Close()
	s.mu.Lock()
	s.closed = true
	open := s.open
	s.open = nil
	s.mu.Unlock()
	for c := range open {
		_ = c.(*acceptedConn).Conn.Close()
	}
	return err
}

// acceptedConn is an inbound connection that checks the preamble on its first read.
type acceptedConn struct {
	net.Conn
	layer        *streamLayer
	preambleOnce func() error
}

// Read implements net.Conn. The first call performs the TLS handshake and reads the preamble in
// the connection's own goroutine, so a silent peer does not block other connections.
func (c *acceptedConn) Read(b []byte) (int, error) {
	if err := c.preambleOnce(); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

// readPreamble reads the preamble, which also triggers the TLS handshake.
func (c *acceptedConn) readPreamble() error {
	if err := c.Conn.SetDeadline(time.Now().Add(c.layer.ioTimeout)); err != nil {
		return err
	}
	var head [2]byte
	if _, err := io.ReadFull(c.Conn, head[:]); err != nil {
		return fmt.Errorf("reading the preamble from %s: %w", c.RemoteAddr(), err)
	}
	if head[0] != preambleVersion {
		return fmt.Errorf("%s does not speak Berth's Raft protocol", c.RemoteAddr())
	}
	id := make([]byte, head[1])
	if _, err := io.ReadFull(c.Conn, id); err != nil {
		return fmt.Errorf("reading the preamble from %s: %w", c.RemoteAddr(), err)
	}
	if string(id) != c.layer.id {
		return fmt.Errorf("%w: %s dialled server %q, but this is %q", errOtherServer, c.RemoteAddr(), id, c.layer.id)
	}
	return c.Conn.SetDeadline(time.Time{})
}

// Close implements net.Conn.
func (c *acceptedConn) Close() error {
	c.layer.mu.Lock()
	delete(c.layer.open, c)
	c.layer.mu.Unlock()
	return c.Conn.Close()
}
