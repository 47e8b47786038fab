package peering

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// startDialer keeps a link to a peer, unless that is already being done.
func (t *term) startDialer(region string) {
	t.withPeer(region, func(p *peer) {
		if p.stopDialer != nil {
			return
		}
		var ctx context.Context
		ctx, p.stopDialer = context.WithCancel(t.ctx)
		t.wg.Go(func() {
			controller.Supervise(ctx, t.cfg.Log, "peering-dialer", func(ctx context.Context) error { t.redial(ctx, region); return nil })
		})
	})
}

func (t *term) redial(ctx context.Context, region string) {
	newBackoff := func() *delay.Backoff { return delay.Jittered(t.timing.maxBackoff/32, t.timing.maxBackoff) }
	for backoff := newBackoff(); ctx.Err() == nil; delay.Sleep(ctx, backoff.NextBackOff()) {
		w, f := t.connect(ctx, region)
		if f != nil {
			t.fail(ctx, region, f)
			continue
		}
		began := time.Now()
		t.serve(ctx, region, w)
		if w.Close(); time.Since(began) > t.timing.timeout {
			backoff = newBackoff()
		}
	}
}

// fail records why a link does not work. ctx is cancelled if the peering was replaced meanwhile.
func (t *term) fail(ctx context.Context, region string, f *failure) {
	_ = t.update(ctx, region, func(r *record) error { // the controller writes the status again
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case f.state == stateEnded:
			r.finish(stateEnded, fmt.Sprintf("the peer has ended the peering; delete it with berth peer delete %s", region))
		case f.state == stateRefused && !established(r.PeeringStatus):
			r.finish(stateRefused, fmt.Sprintf("%s; run berth peer token %s in region %s", f.reason, t.cfg.Region, region))
		default: // a refusal of an established peering may come from an impostor, or from a restored backup
			t.withPeer(region, func(p *peer) { p.failure = f })
		}
		return nil
	})
	t.requeue(region)
}

// connect tries all of a peer's servers concurrently. Only its leader listens.
func (t *term) connect(ctx context.Context, region string) (*wire, *failure) {
	r := t.peering(region)
	s := traffickind.PeeringStatus(r)
	addresses := traffickind.Peering.Spec(r).GetAddresses()
	for _, fallback := range [][]string{s.GetInfo().GetAddresses(), s.GetTokenAddresses()} {
		if len(addresses) == 0 {
			addresses = fallback
		}
	}
	c, err := t.loadKey(region)
	if err != nil {
		return nil, failed("", "%s", err)
	}
	w, f := t.dialAny(ctx, addresses, c, s)
	if f != nil {
		return nil, f
	}
	if f = t.greet(ctx, w, c, s); f == nil {
		err = t.update(ctx, region, func(r *record) error {
			if !established(r.PeeringStatus) {
				r.EstablishTime, r.TokenExpireTime = timestamppb.Now(), nil
			}
			return ctx.Err()
		})
		if err == nil {
			return w, nil
		}
		f = failed("", "cannot store the peering: %s", cause(err))
	}
	w.Close()
	return nil, f
}

// dialAny returns the first connection on which the peer has proved its key.
func (t *term) dialAny(ctx context.Context, addresses []string, c credentials, s *berthv1.PeeringStatus) (first *wire, _ *failure) {
	ctx, cancel := context.WithTimeout(ctx, t.timing.timeout)
	defer cancel()
	wires, failures := make([]*wire, len(addresses)), make([]*failure, len(addresses))
	done := make(chan int, len(addresses))
	for i, address := range addresses {
		go func() {
			wires[i], failures[i] = t.dial(ctx, address, c, s)
			done <- i
		}()
	}
	for range addresses {
		if w := wires[<-done]; w != nil && first == nil {
			first = w
			cancel()
		} else if w != nil {
			w.Close()
		}
	}
	if first != nil {
		return first, nil
	}
	var reasons []string
	for _, f := range failures {
		if f.state != "" {
			return nil, f
		}
		reasons = append(reasons, f.reason)
	}
	return nil, failed("", "cannot reach the peer: %s", cmp.Or(strings.Join(reasons, "; "), "it has no address"))
}

func (t *term) dial(ctx context.Context, address string, c credentials, s *berthv1.PeeringStatus) (*wire, *failure) {
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, failed("", "%s: %s", address, cause(err))
	}
	errOtherKey := errors.New("another key")
	conn := tls.Client(progressConn{raw, t.timing.timeout}, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: t.cfg.Region, NextProtos: []string{alpn},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.certificate() },
		InsecureSkipVerify:   true, // the key is pinned instead
		VerifyConnection: func(state tls.ConnectionState) error {
			if !slices.Equal(keyOf(state), s.GetPeerKey()) {
				return errOtherKey
			}
			return nil
		},
	})
	if err = conn.HandshakeContext(ctx); err == nil {
		return newWire(conn), nil
	}
	raw.Close()
	// crypto/tls does not export the type of a received alert.
	switch unknown := errors.Is(err, errOtherKey) || strings.HasSuffix(err.Error(), tls.AlertError(alertUnrecognizedName).Error()); {
	case unknown && established(s):
		return nil, failed(stateRefused, "%s does not have this peering; the peer has probably ended it", address)
	case unknown:
		return nil, failed(stateRefused, "%s does not have this token: it was replaced, or its peering has ended", address)
	case errors.As(err, new(tls.RecordHeaderError)), strings.HasSuffix(err.Error(), tls.AlertError(alertNoProtocol).Error()):
		return nil, failed("", "%s: not the peering port of a Berth server; releases without peering have none", address)
	}
	return nil, failed("", "%s: %s", address, cause(err))
}

// TLS alerts (RFC 8446, section 6).
const alertUnrecognizedName, alertNoProtocol = 112, 120

// greet exchanges hellos.
func (t *term) greet(ctx context.Context, w *wire, c credentials, s *berthv1.PeeringStatus) *failure {
	defer context.AfterFunc(ctx, func() { w.NetConn().Close() })()
	hello := t.hello()
	if !established(s) {
		hello.Secret = c.secret
	}
	err := w.sendHello(hello)
	var m *berthv1.LinkMessage
	if err == nil {
		m, err = w.receive(maxHello)
	}
	switch {
	case err != nil:
		return failed("", "the peer does not answer: %s", cause(err))
	case m.GetHello().GetRefusal() != "":
		return failed(stateRefused, "the peer refuses the link: %s", printable(m.GetHello().GetReason()))
	}
	return t.checkProtocol(m.GetHello())
}
