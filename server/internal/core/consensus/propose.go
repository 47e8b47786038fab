package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

var (
	// ErrNotLeader is wrapped by errors from a server that is not the leader. The call had no
	// effect.
	ErrNotLeader = errors.New("this server is not the leader")
	// ErrUncertain is wrapped if leadership was lost during a proposal, which may or may not be
	// applied.
	ErrUncertain = errors.New("leadership was lost before the entry was known to be durable")
)

// Propose appends an entry and returns the FSM's result, once the entry is durable on a majority
// and applied locally. Leader only. If ctx is cancelled first, the entry may still be applied.
func (c *Consensus) Propose(ctx context.Context, data []byte) (any, error) {
	return c.ProposeAsync(ctx, data).Wait(ctx)
}

// Future is the pending result of a proposal.
type Future struct {
	done   chan struct{}
	result any
	index  uint64
	err    error
}

// Done is closed when Result is available.
func (f *Future) Done() <-chan struct{} { return f.done }

// Result returns the FSM's result and the entry's index. Call it after Done is closed.
func (f *Future) Result() (any, uint64, error) { return f.result, f.index, f.err }

// Wait returns the FSM's result, or ctx's error.
func (f *Future) Wait(ctx context.Context) (any, error) {
	select {
	case <-f.done:
		return f.result, f.err
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for the entry to be durable: %w", ctx.Err())
	}
}

// ProposeAsync appends an entry without waiting for it. One goroutine's entries are applied in
// call order. Entries that queue up during a sync share the next one. If a full group is already
// queued, the call blocks until there is space or ctx's deadline passes.
func (c *Consensus) ProposeAsync(ctx context.Context, data []byte) *Future {
	var wait time.Duration // for space in the queue; 0 waits indefinitely
	if end, ok := ctx.Deadline(); ok {
		wait = max(time.Until(end), 1)
	}
	f := &Future{done: make(chan struct{})}
	fail := func(err error) *Future {
		f.err = err
		close(f.done)
		return f
	}
	if len(data) > MaxLargeEntry {
		return fail(problem.New(problem.Invalid, "", "the change takes %d KiB in the log; the limit is %d KiB", (len(data)+1023)>>10, MaxLargeEntry>>10).
			WithRemedy("make the change smaller, or split it"))
	}
	r, err := c.components()
	if err != nil {
		return fail(err)
	}
	if !r.begin() {
		return fail(c.convertError(raft.ErrRaftShutdown))
	}
	applied := r.raft.Apply(data, wait)
	go func() {
		defer r.calls.Done()
		defer close(f.done)
		if err := applied.Error(); err != nil {
			f.err = c.convertError(err)
			return
		}
		f.result, f.index = applied.Response(), applied.Index()
	}()
	return f
}

// await waits for a Raft future or for ctx to be cancelled.
func (c *Consensus) await(ctx context.Context, operation string, call func(*running) raft.Future) error {
	r, err := c.components()
	if err != nil {
		return err
	}
	if !r.begin() {
		return c.convertError(raft.ErrRaftShutdown)
	}
	done := make(chan error, 1)
	go func() {
		defer r.calls.Done()
		done <- call(r).Error()
	}()
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("%s: %w", operation, c.convertError(err))
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s: %w", operation, ctx.Err())
	}
}

// Barrier returns once all previously committed entries are applied locally. Leader only.
func (c *Consensus) Barrier(ctx context.Context) error {
	return c.await(ctx, "waiting for entries to be applied", func(r *running) raft.Future { return r.raft.Barrier(0) })
}

// convertError converts Raft's errors to problems.
func (c *Consensus) convertError(err error) error {
	switch {
	case errors.Is(err, raft.ErrLeadershipLost):
		return problem.New(problem.Unavailable, "", "%w: it may or may not be applied", ErrUncertain).
			WithRemedy("check the result before retrying")
	case errors.Is(err, raft.ErrAbortedByRestore):
		return problem.New(problem.Unavailable, "", "%w: a snapshot was restored meanwhile", ErrUncertain).
			WithRemedy("check the restored state before retrying")
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return c.notLeader()
	case errors.Is(err, raft.ErrRaftShutdown):
		return problem.New(problem.Unavailable, "", "%w: the server is stopping", ErrNotLeader).WithRemedy("use another server")
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return problem.New(problem.Unavailable, "", "the leader is too busy: %w", err).WithRemedy("try again")
	}
	return problem.New(problem.Unavailable, "", "%w", err).WithRemedy("try again; if that does not help, see the servers' logs")
}

// notLeader returns a problem that names the leader, if it is known.
func (c *Consensus) notLeader() error {
	l, ok := c.Leader()
	switch {
	case !ok:
		return problem.New(problem.Unavailable, "", "%w, and no leader is known", ErrNotLeader).
			WithRemedy("retry in a second; if that fails, check with berth server list that a majority is alive")
	case l.ID == c.conf.ID:
		return problem.New(problem.Unavailable, "", "%w: leadership is being transferred", ErrNotLeader).WithRemedy("try again")
	}
	return problem.New(problem.Unavailable, "", "%w; the leader is %s", ErrNotLeader, displayName(l)).WithRemedy("contact it at %s", l.GRPCAddress)
}

// displayName returns a member's name, or its ID if it has none.
func displayName(m Member) string {
	if m.Name != "" {
		return m.Name
	}
	return m.ID
}

// Leader returns the known leader. If it is not in gossip yet, only its ID and Raft address are
// set.
func (c *Consensus) Leader() (Member, bool) {
	r, err := c.components()
	if err != nil {
		return Member{}, false
	}
	address, id := r.raft.LeaderWithID()
	if id == "" {
		return Member{}, false
	}
	for _, m := range r.gossip.Members() {
		if m.ID == string(id) {
			return m, true
		}
	}
	return Member{ID: string(id), RaftAddress: string(address)}, true
}

// IsLeader reports whether this server believes that it is the leader. VerifyLeader confirms it.
func (c *Consensus) IsLeader() bool {
	r := c.running.Load()
	return r != nil && r.raft.State() == raft.Leader
}

// LastContact returns the time since the last leader contact, which is 0 on the leader. It returns
// false if there has been none since the start.
func (c *Consensus) LastContact() (time.Duration, bool) {
	r, err := c.components()
	if err != nil {
		return 0, false
	}
	if r.raft.State() == raft.Leader {
		return 0, true
	}
	at := r.raft.LastContact()
	if at.IsZero() {
		return 0, false
	}
	return time.Since(at), true
}

// AppliedIndex returns the last entry that was passed to the FSM, which may still be applying it.
func (c *Consensus) AppliedIndex() uint64 {
	return c.raftStat((*raft.Raft).AppliedIndex)
}

// CommitIndex returns the last entry that is known to be durable on a majority.
func (c *Consensus) CommitIndex() uint64 { return c.raftStat((*raft.Raft).CommitIndex) }

// Term returns the Raft term.
func (c *Consensus) Term() uint64 { return c.raftStat((*raft.Raft).CurrentTerm) }

// raftStat returns a Raft counter, or 0 if Raft is not running.
func (c *Consensus) raftStat(get func(*raft.Raft) uint64) uint64 {
	if r := c.running.Load(); r != nil {
		return get(r.raft)
	}
	return 0
}

// Stats returns the counters.
func (c *Consensus) Stats() Stats {
	s := Stats{LogAppends: c.log.appends.Load(), LogEntries: c.log.entries.Load(), LogBytes: c.log.bytes.Load(),
		Applied: c.fsm.applied.Load(), ApplyBatches: c.fsm.batches.Load(), Elections: c.elections.Load()}
	r := c.running.Load()
	if r == nil {
		return s
	}
	s.LastIndex = r.raft.LastIndex()
	if snapshots, err := c.stores.Snapshots.List(); err == nil && len(snapshots) > 0 {
		s.SnapshotIndex = snapshots[0].Index
	}
	return s
}
