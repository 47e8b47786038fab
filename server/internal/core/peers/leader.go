package peers

import (
	"context"
	"errors"
	"time"

	"github.com/berthd/berth/problem"
)

const (
	// handoverGrace lets a replaced leader that is still running deliver its responses, so that a
	// leadership transfer does not leave their outcome unknown.
	handoverGrace = 250 * time.Millisecond
	// electionGrace is how long a call continues while no leader is known. This server may only
	// have missed a few heartbeats.
	electionGrace = 3 * time.Second
)

var errLeaderChanged = errors.New("leadership changed while the call was in flight")

// LeaderFunc returns the leader's address, empty if unknown, and a channel that is closed when the
// address may have changed.
type LeaderFunc func() (address string, changed <-chan struct{})

// WhileLeader runs call and cancels it when the server at address is no longer the leader. A hung
// or partitioned leader would otherwise block the call until the connection times out. A server that has
// just been elected may not know its own address as the leader's yet: an empty address means the next one known.
func WhileLeader(ctx context.Context, address string, leader LeaderFunc, call func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		awaitChange(ctx, address, leader)
		cancel(errLeaderChanged)
	}()
	err := call(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errLeaderChanged) {
		return problem.New(problem.Unavailable, "", "%w", errLeaderChanged).
			WithRemedy("the call may have taken effect: check the current state before retrying")
	}
	return err
}

// awaitChange returns when address has lost leadership or ctx is cancelled.
func awaitChange(ctx context.Context, address string, leader LeaderFunc) {
	for {
		var expired <-chan time.Time
		current, changed := leader()
		if address == "" {
			address = current
		}
		switch current {
		case address:
		case "":
			expired = time.After(electionGrace)
		default:
			expired, changed = time.After(handoverGrace), nil
		}
		select {
		case <-changed:
		case <-expired:
			return
		case <-ctx.Done():
			return
		}
	}
}
