package health

import (
	"context"
	"net"
)

// DialFunc connects to an address, like net.Dialer.DialContext.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

type dialerKey struct{}

// dialingProber passes its dialer in the context, because all checks share the HTTP clients.
type dialingProber struct {
	Prober
	dial DialFunc
}

func (p dialingProber) Probe(ctx context.Context) Outcome {
	return p.Prober.Probe(context.WithValue(ctx, dialerKey{}, p.dial))
}

func dialerOf(ctx context.Context) DialFunc {
	if dial, ok := ctx.Value(dialerKey{}).(DialFunc); ok {
		return dial
	}
	return new(net.Dialer).DialContext
}
