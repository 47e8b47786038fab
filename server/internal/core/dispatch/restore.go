package dispatch

import (
	"context"
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An agent refuses assignments with a lower revision than it already has, because a lagging server
// would make it stop new work. Restoring a snapshot lowers the revision legitimately. Once a
// server is known to be up to date, its session therefore never sends a revision lower than the
// agent's.

// resumeAt waits until this server has reached the agent's or the leader's revision, whichever is
// lower. If the leader's revision is unknown (0), it does nothing, and the agent's own check
// applies.
func (s *session) resumeAt(ctx context.Context, agentRevision, leaderRevision uint64) error {
	if leaderRevision == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.server.cfg.Timing.Heartbeat)
	defer cancel()
	revision := min(agentRevision, leaderRevision)
	select {
	case <-s.server.cfg.Store.Reached(revision):
		s.sentRevision = agentRevision
		return nil
	case <-ctx.Done():
		return fmt.Errorf("this server has not applied revision %d yet: %w", revision, ctx.Err())
	}
}

// register registers the session's node and records the revision of the registration.
func (s *session) register(ctx context.Context, node *berthv1.Node) error {
	if err := s.server.register(ctx, node); err != nil {
		return err
	}
	s.registeredAt.Store(s.storedNode().GetModifyRevision())
	return nil
}

func (s *session) storedNode() *berthv1.Node {
	return s.server.cfg.Store.NodesOf([]string{s.nodeID})[0]
}

// undoneByRestore reports whether the state belongs to another cluster now or predates the node's
// registration. The agent must then be admitted again.
func (s *session) undoneByRestore() bool {
	at := s.registeredAt.Load()
	return at > 0 && (s.clusterID != s.server.cfg.Store.ClusterID() || s.storedNode().GetModifyRevision() < at)
}
