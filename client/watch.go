package client

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Response headers; see proto/berth/v1/api.proto.
const (
	headerIndex       = "berth-index"
	headerKnownLeader = "berth-known-leader"
	headerLastContact = "berth-last-contact-ms"
)

// blockingQueryWait is the timeout of one blocking query: short enough for proxies to keep the connection
// open, and long enough to make polling cheap.
const blockingQueryWait = time.Minute

// Freshness describes how current a response is. It is sent in the response header (see
// grpc.Header).
type Freshness struct {
	// Index is the revision of the response. A blocking query waits for a later revision.
	Index uint64
	// KnownLeader reports whether the responding server knew a leader.
	KnownLeader bool
	// LastContact is the time since that server's last contact with the leader, which bounds the
	// response's staleness.
	LastContact time.Duration
}

// FreshnessOf parses a response header.
func FreshnessOf(header metadata.MD) Freshness {
	first := func(key string) string {
		if v := header.Get(key); len(v) > 0 {
			return v[0]
		}
		return ""
	}
	var f Freshness
	f.Index, _ = strconv.ParseUint(first(headerIndex), 10, 64)
	f.KnownLeader = first(headerKnownLeader) == "true"
	ms, _ := strconv.ParseInt(first(headerLastContact), 10, 64)
	f.LastContact = time.Duration(ms) * time.Millisecond
	return f
}

// Watch runs a blocking query in a loop until query reports done or fails, or ctx is cancelled.
// query must put index and wait into its request and return the response's index (see
// FreshnessOf).
func Watch(ctx context.Context, query func(index uint64, wait *durationpb.Duration) (next uint64, done bool, err error)) error {
	var index uint64
	for {
		began := time.Now()
		next, done, err := query(index, durationpb.New(blockingQueryWait))
		if err != nil || done {
			return err
		}
		if next < index {
			next = 0 // an older state was restored: start over
		}
		// Avoid a busy loop if the server responds immediately without a change.
		if next == index && time.Since(began) < time.Second && !sleep(ctx, time.Second) {
			return context.Cause(ctx)
		}
		index = next
	}
}

// WaitEvaluation waits until an evaluation is complete, blocked or superseded, and returns it. If
// the evaluation has failed, it also returns an error of kind Internal.
func (c *Client) WaitEvaluation(ctx context.Context, id string) (*berthv1.Evaluation, error) {
	var eval *berthv1.Evaluation
	err := Watch(ctx, func(index uint64, wait *durationpb.Duration) (uint64, bool, error) {
		var header metadata.MD
		req := &berthv1.GetEvaluationRequest{EvaluationId: id, Index: index, Wait: wait}
		var err error
		eval, err = c.Evaluations.GetEvaluation(ctx, req, headerInto(&header))
		return FreshnessOf(header).Index, eval.GetStatus() != berthv1.Evaluation_pending, err
	})
	if err == nil && eval.GetStatus() == berthv1.Evaluation_failed {
		err = problem.New(problem.Internal, "", "the scheduler cannot evaluate job %q: %s", eval.GetJob(), eval.GetStatusReason()).
			WithRemedy("this is a bug in Berth; report it with the stack trace from the leader's log")
	}
	return eval, err
}
