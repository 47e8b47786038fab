package rpc

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/peers"
	"github.com/berthd/berth/server/internal/core/rpc/fair"
	"github.com/berthd/berth/server/internal/core/state"
)

// HeaderIndex is the response header with the revision of a result.
const HeaderIndex = "berth-index"

// The default and maximum wait of a blocking query.
const (
	DefaultWait = 5 * time.Minute
	MaxWait     = 10 * time.Minute
)

// Blocking is a request that may wait for a change.
type Blocking interface {
	GetIndex() uint64
	GetWait() *durationpb.Duration
}

// Read answers a query once the topics have changed since its index, or its wait has expired.
func Read[T any](ctx context.Context, b *Backend, q Blocking, topics []state.Topic, query func(*state.View) (T, error)) (T, error) {
	view, revision, err := b.Wait(ctx, q, topics)
	if err != nil {
		var none T
		return none, err
	}
	SetHeader(ctx, HeaderIndex, strconv.FormatUint(revision, 10))
	return fair.Compute(ctx, func() (T, error) { return query(view) })
}

// Wait returns a view, and the revision of the topics in it.
func (b *Backend) Wait(ctx context.Context, q Blocking, topics []state.Topic) (*state.View, uint64, error) {
	var timeout <-chan time.Time
	for {
		watch := b.Store.Watch(topics...)
		view := b.Store.View()
		revision := LatestRevision(view, topics)
		if q.GetIndex() == 0 || revision > q.GetIndex() {
			watch.Close()
			return view, revision, nil
		}
		if timeout == nil {
			timer := time.NewTimer(WaitOf(q))
			defer timer.Stop()
			timeout = timer.C
		}
		select {
		case <-watch.C:
			watch.Close()
			// One change can wake all the watches of a tenant.
			if err := fair.FromContext(ctx).Yield(ctx); err != nil {
				return nil, 0, err
			}
		case <-timeout:
			watch.Close()
			return view, revision, nil
		case <-ctx.Done():
			watch.Close()
			return nil, 0, problem.From(context.Cause(ctx))
		case <-b.Lifetime.Done():
			watch.Close()
			return nil, 0, peers.ShuttingDown()
		}
	}
}

// LatestRevision returns the latest revision of the topics. It is at least 1, because index 0 does not
// block.
func LatestRevision(view *state.View, topics []state.Topic) uint64 {
	newest := uint64(1)
	for _, t := range topics {
		newest = max(newest, view.Revised(t))
	}
	return newest
}

// WaitOf returns a query's wait with jitter, so that simultaneous queries do not return together.
func WaitOf(q Blocking) time.Duration {
	wait := DefaultWait
	if q.GetWait() != nil {
		wait = min(q.GetWait().AsDuration(), MaxWait)
	}
	if wait <= 0 {
		return 0
	}
	return wait + rand.N(wait/16+1)
}

// SetHeader adds a response header. It fails only outside a call, as when a test calls a handler
// directly.
func SetHeader(ctx context.Context, key, value string) {
	_ = grpc.SetHeader(ctx, metadata.Pairs(key, value))
}
