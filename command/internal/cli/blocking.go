package cli

import (
	"cmp"
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BlockingQuery makes one call with index and wait in its request, and with the option header.
type BlockingQuery func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (done bool, err error)

// Watch repeats a query after each change, until it is done or fails. A query that ignores a failed call is repeated
// with the same index.
func Watch(ctx context.Context, query BlockingQuery) error {
	return client.Watch(ctx, func(index uint64, wait *durationpb.Duration) (uint64, bool, error) {
		var header metadata.MD
		done, err := query(index, wait, grpc.Header(&header))
		return cmp.Or(client.FreshnessOf(header).Index, index), done, err
	})
}

// WatchResource calls done with each version of a resource until it returns true, and returns NotFound once the resource
// is gone. After the first version, it outlasts elections and restarts of servers.
func (a *App) WatchResource(ctx context.Context, c *client.Client, kind, name string, done func(*berthv1.Resource) bool) error {
	seen, reachable := false, true
	return Watch(ctx, func(index uint64, wait *durationpb.Duration, header grpc.CallOption) (bool, error) {
		r, err := c.Resources.GetResource(ctx, &berthv1.GetResourceRequest{Kind: kind, Name: name, Index: index, Wait: wait}, header)
		if seen && (problem.Is(err, problem.Unavailable) || problem.Is(err, problem.Timeout)) && ctx.Err() == nil {
			if reachable {
				a.Note("Warning: %s; retrying.", ui.OneLine(problem.From(err).Reason))
			}
			reachable = false
			return false, nil
		}
		seen, reachable = true, true
		return err == nil && done(r), err
	})
}
