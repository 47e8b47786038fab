package bmc

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/bougou/go-ipmi/pkg/client"
	"github.com/bougou/go-ipmi/pkg/command/transport"
	"github.com/bougou/go-ipmi/pkg/types"
	"golang.org/x/time/rate"

	"github.com/berthd/berth/internal/lib/delay"
)

const (
	// keepAliveInterval is well below the shortest known session timeout, 30 s.
	keepAliveInterval = 11 * time.Second
)

func (p *ipmi) serial(context.Context) (*ipmi, error) { return p, nil }

func (p *ipmi) console(ctx context.Context, in io.Reader, out io.Writer) error {
	// The BMC paces the console itself: it sends a packet only once the previous one is acknowledged.
	session, err := p.login(ctx, rate.NewLimiter(rate.Inf, 0))
	if err != nil {
		return err
	}
	defer logout(session)
	activate := &transport.ActivatePayloadRequest{
		PayloadType: types.PayloadTypeSOL, PayloadInstance: 1, EnableEncryption: true, EnableAuthentication: true,
	}
	deactivate := &transport.DeactivatePayloadRequest{PayloadType: types.PayloadTypeSOL, PayloadInstance: 1}
	if _, err = session.ActivatePayload(ctx, activate); isResponseError(err) {
		// The session of a crashed conductor may still hold the console.
		_, _ = session.DeactivatePayload(ctx, deactivate)
		_, err = session.ActivatePayload(ctx, activate)
	}
	if err != nil {
		return completionError(err)
	}
	streamCtx, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { keepAlive(streamCtx, session) })
	err = session.SOLStream(streamCtx, in, out)
	stop()
	wg.Wait()
	closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_, _ = session.DeactivatePayload(closeCtx, deactivate)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// keepAlive sends commands until ctx is cancelled. Some BMCs do not count console traffic as
// activity, and expire the session before go-ipmi's own keepalive is due.
func keepAlive(ctx context.Context, session *client.Client) {
	for delay.Sleep(ctx, keepAliveInterval) == nil {
		_, _ = session.GetDeviceID(ctx)
	}
}
