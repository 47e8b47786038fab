package trust

import (
	"crypto/tls"
	"errors"
	"net"
	"time"

	"github.com/berthd/berth/internal/security/identity"
)

// peerConn is an incoming connection that Transport.peers may track.
type peerConn struct {
	net.Conn
	transport *Transport
}

// Close implements net.Conn.
func (c *peerConn) Close() error {
	c.transport.peers.Delete(c)
	return c.Conn.Close()
}

func (c *peerConn) closeSoon() { time.AfterFunc(closeDelay, func() { _ = c.Close() }) }

// listener wraps each accepted connection.
type listener struct {
	net.Listener
	wrap func(net.Conn) net.Conn
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.wrap(conn), nil
}

// Raft returns the listener and configuration of the Raft port, which admits only servers.
// The two must be used together.
func (t *Transport) Raft(l net.Listener) (net.Listener, *tls.Config) {
	forClient := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		config := t.serverTLS(tls.RequireAnyClientCert)
		config.VerifyConnection = func(state tls.ConnectionState) error {
			if identity.FromCertificate(state.PeerCertificates[0]).Kind != identity.Server {
				return errors.New("the Raft port accepts only server certificates")
			}
			_, err := t.admit(hello.Conn.(*peerConn), state.PeerCertificates)
			return err
		}
		return config, nil
	}
	return listener{l, func(conn net.Conn) net.Conn { return &peerConn{conn, t} }},
		&tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: forClient}
}

// HTTPConfig returns the configuration of the HTTP port, which requests no client certificate.
func (t *Transport) HTTPConfig() *tls.Config {
	if t.permissive() && t.Legacy != nil {
		return t.Legacy
	}
	return t.serverTLS(tls.NoClientCert)
}
