package peering

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxHandshakes limits the connections that have not authenticated yet.
const maxHandshakes = 256

// listener is the peering port. It is open only while a peer may connect.
type listener struct {
	port  string
	close context.CancelFunc
}

// listen opens the peering port unless it is open, and returns its number.
func (t *term) listen() (port string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listener != nil {
		return t.listener.port, nil
	}
	if t.term != t {
		return "", errNoTerm()
	}
	l, err := net.Listen("tcp", t.cfg.Listen)
	if err != nil {
		return "", problem.New(problem.Unavailable, "", "the leader cannot listen on %s: %s", t.cfg.Listen, cause(err)).
			WithRemedy("stop the program that uses the port, or set ports { peering = ... } on the servers")
	}
	ctx, cancel := context.WithCancel(t.ctx)
	context.AfterFunc(ctx, func() { l.Close() })
	_, port, _ = net.SplitHostPort(l.Addr().String())
	t.listener = &listener{port, func() { cancel(); l.Close() }}
	t.wg.Go(func() { t.acceptAll(ctx, l) })
	return port, nil
}

// closeUnusedPort closes the peering port if no peering needs it. It returns the port's number, or "".
func (t *term) closeUnusedPort() (port string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listener == nil {
		return ""
	}
	for r := range t.cfg.Store.View().Resources(traffickind.Peering.Name, "") {
		if listens(traffickind.PeeringStatus(r)) {
			return t.listener.port
		}
	}
	t.listener.close()
	t.listener = nil
	return ""
}

// advertised returns the addresses at which a peer reaches this cluster's servers.
func (t *term) advertised(spec *berthv1.Peering, port string) (addresses []string) {
	if len(spec.GetAdvertise()) > 0 {
		return spec.GetAdvertise()
	}
	for _, host := range t.cfg.Hosts() {
		addresses = append(addresses, net.JoinHostPort(host, port))
	}
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	return addresses[:min(len(addresses), traffickind.MaxPeerAddresses)]
}

func (t *term) acceptAll(ctx context.Context, l net.Listener) {
	handshakes := make(chan struct{}, maxHandshakes)
	for ctx.Err() == nil {
		conn, err := l.Accept()
		if err != nil { // such as too many open files
			delay.Sleep(ctx, 100*time.Millisecond)
			continue
		}
		select {
		case handshakes <- struct{}{}:
		default:
			conn.Close()
			continue
		}
		t.wg.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(t.ctx, func() { conn.Close() })()
			_ = panics.Catch(t.cfg.Log, panics.Controller, func() {
				w, region, err := func() (*wire, string, error) {
					defer func() { <-handshakes }()
					return t.accept(conn)
				}()
				if err != nil {
					t.cfg.Log.Debug("refused a connection to the peering port", "from", conn.RemoteAddr(), "error", err)
					return
				}
				t.serve(t.ctx, region, w)
			})
		})
	}
}

// accept authenticates a connection. Its server name is the caller's region.
func (t *term) accept(conn net.Conn) (_ *wire, region string, _ error) {
	defer time.AfterFunc(t.timing.timeout, func() { conn.Close() }).Stop()
	w := newWire(tls.Server(progressConn{conn, t.timing.timeout}, &tls.Config{
		MinVersion: tls.VersionTLS13, ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true, NextProtos: []string{alpn},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			if region = hello.ServerName; !listens(traffickind.PeeringStatus(t.peering(region))) {
				return nil, nil // the alert is "unrecognized name"
			}
			c, err := t.loadKey(region)
			if err != nil {
				return nil, err
			}
			return c.certificate()
		},
	}))
	m, err := w.receive(maxHello)
	if err != nil {
		return nil, "", err
	}
	var incompatible *failure
	err = t.update(t.ctx, region, func(r *record) error {
		if err := t.authenticate(r, keyOf(w.ConnectionState()), m.GetHello()); err != nil {
			return err
		}
		if incompatible = t.checkProtocol(m.GetHello()); incompatible != nil {
			t.withPeer(region, func(p *peer) { p.failure = incompatible })
		} else if !established(r.PeeringStatus) {
			r.PeeringStatus = &berthv1.PeeringStatus{PeerKey: keyOf(w.ConnectionState()), EstablishTime: timestamppb.Now()}
		}
		return nil
	})
	answer := t.hello()
	if refusal := (*failure)(nil); errors.As(err, &refusal) {
		answer = &berthv1.LinkHello{Refusal: refusal.state, Reason: refusal.reason}
	} else if err != nil {
		return nil, "", err
	} else if incompatible != nil {
		err = incompatible // the caller finds that out from the answer
	}
	return w, region, errors.Join(err, w.sendHello(answer))
}

// authenticate checks a caller's key, or else its token.
func (t *term) authenticate(r *record, key []byte, hello *berthv1.LinkHello) error {
	hash, expiry := sha256.Sum256(hello.GetSecret()), r.GetTokenExpireTime().AsTime()
	switch {
	case established(r.PeeringStatus) && slices.Equal(key, r.GetPeerKey()):
		return nil
	case established(r.PeeringStatus):
		return failed(stateRefused, "the token was already used by another cluster")
	case len(key) == 0 || subtle.ConstantTimeCompare(hash[:], r.GetTokenHash()) != 1:
		return failed(stateRefused, "the token is not valid")
	case time.Now().After(expiry):
		return failed(stateRefused, "the token expired at %s", expiry.Format(time.RFC3339))
	}
	return nil
}
