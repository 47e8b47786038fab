package conductor

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// rpc is a method expression of the conductor service.
type rpc[Q, R any] func(berthv1.ConductorServiceClient, context.Context, Q, ...grpc.CallOption) (R, error)

// call makes one call to the servers.
func call[Q, R any](ctx context.Context, c *Conductor, timeout time.Duration, method rpc[Q, R], request Q) (response R, err error) {
	client, err := c.cfg.Servers()
	if err != nil {
		return response, err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if response, err = method(client, ctx, request); err != nil {
		return response, problem.From(err)
	}
	return response, nil
}

// callUntilAnswered repeats a call until the servers accept or refuse it, or ctx is cancelled.
func callUntilAnswered[Q, R any](ctx context.Context, c *Conductor, method rpc[Q, R], request Q) (R, error) {
	backoff := delay.Doubling(retryDelay, 5*time.Second)
	for {
		response, err := call(ctx, c, rpcTimeout, method, request)
		if err == nil || isPermanent(err) || problem.Is(err, problem.Conflict) {
			return response, err
		}
		if err := delay.Sleep(ctx, backoff.NextBackOff()); err != nil {
			return response, err
		}
	}
}

// isPermanent reports whether err needs an operator, so that a retry cannot help.
func isPermanent(err error) bool {
	switch problem.KindOf(err) {
	case problem.Invalid, problem.NotFound, problem.Denied, problem.Unsupported:
		return true
	}
	return false
}
