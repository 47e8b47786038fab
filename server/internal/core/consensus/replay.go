package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

// position identifies a log entry.
type position struct{ index, term uint64 }

// replay loads the newest readable snapshot and all later log entries into an empty FSM, and returns
// the last position. The commit index is not stored, so uncommitted entries are applied too.
func (s *Stores) replay(ctx context.Context, fsm raft.FSM) (position, error) {
	at, newest, err := s.loadSnapshot(fsm)
	if err != nil {
		return at, storeProblem(s.dir, snapshotsDir, err)
	}
	last, err := s.Log.LastIndex()
	if err != nil {
		return at, storeProblem(s.dir, walDir, err)
	}
	for at.index < max(last, newest) {
		if err := ctx.Err(); err != nil {
			return at, err
		}
		var entry raft.Log
		if err := s.Log.GetLog(at.index+1, &entry); err != nil {
			return at, storeProblem(s.dir, "", fmt.Errorf("entry %d is neither in a readable snapshot nor in the log: %w", at.index+1, err))
		}
		if entry.Type == raft.LogCommand {
			fsm.Apply(&entry)
		}
		at = position{entry.Index, entry.Term}
	}
	return at, nil
}

// loadSnapshot restores the newest snapshot that has a valid checksum. It also returns the highest
// index of any snapshot, which the log must reach if that snapshot was skipped.
func (s *Stores) loadSnapshot(fsm raft.FSM) (loaded position, newest uint64, err error) {
	snapshots, err := s.Snapshots.List()
	for _, m := range snapshots {
		newest = max(newest, m.Index)
		if _, content, err := s.Snapshots.Open(m.ID); err == nil {
			err = fsm.Restore(io.NopCloser(content))
			return position{m.Index, m.Term}, newest, errors.Join(err, content.Close())
		}
	}
	return position{}, newest, err
}

// persist writes the FSM's state to a new snapshot and returns the snapshot's ID.
func persist(fsm raft.FSM, store raft.SnapshotStore, at position, servers ...raft.Server) (string, error) {
	state, err := fsm.Snapshot()
	if err != nil {
		return "", err
	}
	defer state.Release()
	// Create uses the transport only to encode addresses.
	sink, err := store.Create(raft.SnapshotVersionMax, at.index, at.term, raft.Configuration{Servers: servers}, at.index, &raft.InmemTransport{})
	if err != nil {
		return "", err
	}
	if err := state.Persist(sink); err != nil {
		return "", errors.Join(err, sink.Cancel())
	}
	return sink.ID(), sink.Close()
}

// replaySnapshot builds a snapshot in memory from the stores of a running server. Without a leader,
// the server's own FSM lacks the newest entries, or all of them after a restart.
func (c *Consensus) replaySnapshot(ctx context.Context) (*raft.SnapshotMeta, io.ReadCloser, error) {
	r, err := c.components()
	if err != nil {
		return nil, nil, err
	}
	if !r.begin() {
		return nil, nil, c.convertError(raft.ErrRaftShutdown)
	}
	defer r.calls.Done()
	fsm, appends := c.conf.NewFSM(), c.log.appends.Load()
	at, err := c.stores.replay(ctx, fsm)
	if _, elected := c.Leader(); elected || c.log.appends.Load() != appends {
		return nil, nil, problem.New(problem.Unavailable, "", "a leader was elected while the log was being read").WithRemedy("try again")
	}
	if err != nil {
		return nil, nil, err
	}
	if at.index == 0 {
		return nil, nil, raft.ErrNothingNewToSnapshot
	}
	store := raft.NewInmemSnapshotStore()
	id, err := persist(fsm, store, at)
	if err != nil {
		return nil, nil, err
	}
	return store.Open(id)
}
