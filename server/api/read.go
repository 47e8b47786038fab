package api

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/peers"
	"github.com/berthd/berth/server/state"
)

// Response headers. They are capitalized over HTTP.
const (
	// HeaderIndex is the result's revision. Pass it as index to wait for the next change.
	HeaderIndex = "berth-index"
	// HeaderKnownLeader reports whether the responding server knows a leader.
	HeaderKnownLeader = "berth-known-leader"
	// HeaderLastContact is the time since that server's last leader contact, in milliseconds.
	HeaderLastContact = "berth-last-contact-ms"
)

// The default and maximum wait of a blocking query.
const (
	defaultWait = 5 * time.Minute
	maxWait     = 10 * time.Minute
)

// blocking is a request that may wait for a change.
type blocking interface {
	GetIndex() uint64
	GetWait() *durationpb.Duration
}

// read answers a query once the topics have changed since its index, or its wait has expired.
func read[T any](ctx context.Context, a *API, q blocking, topics []state.Topic, query func(*state.View) (T, error)) (T, error) {
	view, revision, err := a.wait(ctx, q, topics)
	if err != nil {
		var none T
		return none, err
	}
	setHeader(ctx, HeaderIndex, strconv.FormatUint(revision, 10))
	return query(view)
}

// wait returns a view, and the revision of the topics in it.
func (a *API) wait(ctx context.Context, q blocking, topics []state.Topic) (*state.View, uint64, error) {
	var timeout <-chan time.Time
	for {
		watch := a.store.Watch(topics...)
		view := a.store.View()
		revision := latestRevision(view, topics)
		if q.GetIndex() == 0 || revision > q.GetIndex() {
			watch.Close()
			return view, revision, nil
		}
		if timeout == nil {
			timer := time.NewTimer(waitOf(q))
			defer timer.Stop()
			timeout = timer.C
		}
		select {
		case <-watch.C:
			watch.Close()
		case <-timeout:
			watch.Close()
			return view, revision, nil
		case <-ctx.Done():
			watch.Close()
			return nil, 0, problem.From(context.Cause(ctx))
		case <-a.ctx.Done():
			watch.Close()
			return nil, 0, peers.ShuttingDown()
		}
	}
}

// latestRevision returns the latest revision of the topics. It is at least 1, because index 0 does not
// block.
func latestRevision(view *state.View, topics []state.Topic) uint64 {
	newest := uint64(1)
	for _, t := range topics {
		newest = max(newest, view.Revised(t))
	}
	return newest
}

// waitOf returns a query's wait with jitter, so that simultaneous queries do not return together.
func waitOf(q blocking) time.Duration {
	wait := defaultWait
	if q.GetWait() != nil {
		wait = min(q.GetWait().AsDuration(), maxWait)
	}
	if wait <= 0 {
		return 0
	}
	return wait + rand.N(wait/16+1)
}

// setHeader adds a response header. It fails only outside a call, as when a test calls a handler
// directly.
func setHeader(ctx context.Context, key, value string) {
	_ = grpc.SetHeader(ctx, metadata.Pairs(key, value))
}
