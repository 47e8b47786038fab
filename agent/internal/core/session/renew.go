package session

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	renewTimeout = time.Minute
	renewRetry   = 5 * time.Second
)

// Certificate renews the node's certificate.
type Certificate interface {
	// Due reports whether a renewal is needed. It is called for every heartbeat.
	Due(*berthv1.HeartbeatAck) bool
	// Renew gets a new certificate over the session's connection.
	Renew(context.Context, grpc.ClientConnInterface) error
}

// renewIfDue starts a renewal unless one is in flight. The session continues during and after it.
func (s *session) renewIfDue(ctx context.Context, ack *berthv1.HeartbeatAck) {
	cert := s.c.cfg.Certificate
	if cert == nil || !cert.Due(ack) || !s.renewing.CompareAndSwap(false, true) {
		return
	}
	s.wg.Go(func() {
		defer s.renewing.Store(false)
		callCtx, cancel := context.WithTimeout(ctx, renewTimeout)
		defer cancel()
		if err := cert.Renew(callCtx, s.conn); err == nil {
			s.c.log.Info("renewed the node's certificate")
		} else if ctx.Err() == nil {
			s.c.log.Log(ctx, s.c.logLevel("renewal"), "cannot renew the node's certificate; retrying", "error", err)
			delay.Sleep(ctx, jitter(renewRetry))
		}
	})
}
