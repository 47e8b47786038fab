package trust

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"sync"
)

// tlsHandshake is the first byte of a TLS connection.
const tlsHandshake = 0x16

// AcceptsPlaintext reports whether the gRPC and HTTP ports also serve clients without TLS.
func (t *Transport) AcceptsPlaintext() bool { return t.permissive() && t.Legacy == nil }

// sniff reports whether a connection starts with TLS. The returned connection replays the byte read.
func sniff(conn net.Conn) (net.Conn, bool) {
	first := make([]byte, 1)
	n, _ := conn.Read(first) // on error, the caller's next read fails too
	return &replayConn{conn, io.MultiReader(bytes.NewReader(first[:n]), conn)}, first[0] == tlsHandshake
}

type replayConn struct {
	net.Conn
	reader io.Reader
}

// Read implements net.Conn.
func (c *replayConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

// MixedHTTP returns a listener that serves HTTPS, and also HTTP while AcceptsPlaintext.
func (t *Transport) MixedHTTP(l net.Listener) net.Listener {
	return listener{l, func(raw net.Conn) net.Conn {
		tracked := &peerConn{raw, t}
		t.trackAnonymous(tracked)
		return &lazyConn{tracked, sync.OnceValue(func() net.Conn {
			conn, encrypted := sniff(tracked)
			if encrypted || !t.AcceptsPlaintext() {
				return tls.Server(conn, t.HTTPConfig())
			}
			return conn
		})}
	}}
}

// lazyConn picks its protocol on first use, so that a silent client does not block Accept.
type lazyConn struct {
	net.Conn
	resolve func() net.Conn
}

// Read implements net.Conn.
func (c *lazyConn) Read(b []byte) (int, error) { return c.resolve().Read(b) }

// Write implements net.Conn.
func (c *lazyConn) Write(b []byte) (int, error) { return c.resolve().Write(b) }
