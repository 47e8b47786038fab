package api

import (
	"context"
	"io"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/fsm"
)

// Leadership reports the Raft leader.
type Leadership interface {
	// IsLeader reports whether this server is the leader and has applied all earlier entries.
	IsLeader() bool
	// Leader returns the leader's gRPC address, or "". The channel is closed when the address or
	// the result of IsLeader may have changed.
	Leader() (address string, changed <-chan struct{})
	// LastContact returns the time since the last contact with the leader; 0 on the leader.
	LastContact() time.Duration
	// VerifyLeader confirms leadership with a quorum. If this server is not the leader, the error
	// wraps consensus.ErrNotLeader.
	VerifyLeader(ctx context.Context) error
}

// Raft inspects and changes the Raft configuration.
type Raft interface {
	// Status returns the configuration and each server's progress.
	Status(ctx context.Context) (*berthv1.GetRaftResponse, error)
	// RemovePeer removes a server by ID. It must be called on the leader.
	RemovePeer(ctx context.Context, serverID string) error
	// Transfer transfers leadership. With an empty ID, Raft chooses the target.
	Transfer(ctx context.Context, serverID string) error
	// Save writes a snapshot of the whole state.
	Save(ctx context.Context, w io.Writer) error
	// Restore replaces the whole state if the snapshot is valid. It must be called on the leader.
	Restore(ctx context.Context, r io.Reader) error
}

// Gossip is the servers' gossip pool.
type Gossip interface {
	Members() []*berthv1.Member
	// Join returns how many of the gossip addresses responded.
	Join(ctx context.Context, addresses []string) (int, error)
	// Leave removes this server from the cluster gracefully and permanently.
	Leave(ctx context.Context) error
}

// Proposer commits log entries on the leader. An error that wraps consensus.ErrNotLeader means
// that nothing was proposed. After any other error, the entry may or may not be committed. On
// success, the Store has applied it.
type Proposer interface {
	Propose(ctx context.Context, entry *berthv1.LogEntry) (fsm.Result, error)
}

// Planner gives on-demand access to the leader's plan loop.
type Planner interface {
	// DryRun returns the outcome of registering a canonical, valid job, and writes nothing.
	DryRun(ctx context.Context, job *berthv1.Job) ([]*berthv1.GroupOutcome, error)
	// Rollout describes how the job would be rolled out, with one line per group.
	Rollout(ctx context.Context, job *berthv1.Job) ([]string, error)
	// Why explains why a job is waiting, based on the current nodes. It returns nil if the job is
	// not waiting.
	Why(ctx context.Context, namespace, job string) (*berthv1.Evaluation, error)
	// Rebalance proposes moves that would free whole nodes.
	Rebalance(ctx context.Context, q *berthv1.PlanRebalanceRequest) (*berthv1.RebalancePlan, error)
	// Migrate places the successor of a live migration on the given node, or on the best-fitting
	// node if nodeID is empty. If replace is set, an allocation that cannot migrate live is
	// replaced instead.
	Migrate(ctx context.Context, a *berthv1.Alloc, nodeID string, replace bool) (*berthv1.CommittedPlacement, error)
	// CollectGarbage deletes finished objects regardless of their age.
	CollectGarbage(ctx context.Context) (*berthv1.CollectGarbageResponse, error)
}

// Streams opens streams to agents, whichever server holds their session.
type Streams interface {
	// Open returns when the agent has responded or ctx is cancelled. It sets order.StreamId.
	Open(ctx context.Context, nodeID string, order *berthv1.StreamOrder) (Stream, error)
}

// Stream exchanges frames with an agent. Recv ends with a done or problem frame, or an error.
// Close may be called repeatedly at any time, and unblocks Send and Recv.
type Stream interface {
	Send(frame *berthv1.StreamFrame) error
	Recv() (*berthv1.StreamFrame, error)
	Close() error
}
