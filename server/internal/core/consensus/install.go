package consensus

import (
	"context"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// InstallSnapshot implements raft.Transport. It detects a follower that is sent the same snapshot
// repeatedly; see breakInstallLoop.
func (w *trackingTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := w.Transport.InstallSnapshot(id, w.resolve(id, to), req, resp, data); err != nil || !resp.Success {
		return err
	}
	w.mu.Lock()
	p := w.progress[id]
	looping := p.installed == req.LastLogIndex && p.last > p.installed
	p.installed = req.LastLogIndex
	w.progress[id] = p
	w.mu.Unlock()
	if looping {
		w.snapshotNeeded.Store(p.last)
		time.Sleep(w.silence) // Raft would resend without any backoff
	}
	return nil
}

// breakInstallLoop takes a snapshot beyond the last index of a follower that is stuck.
//
// A follower deletes its log when it installs a snapshot, but hashicorp/raft keeps the last index
// in memory. If that index is beyond the snapshot, as on a deposed leader with many uncommitted
// entries, the follower rejects all entries until it restarts or receives a later snapshot.
func (c *Consensus) breakInstallLoop(ctx context.Context, r *running) error {
	index := r.trans.snapshotNeeded.Swap(0)
	if index == 0 {
		return nil
	}
	for r.raft.AppliedIndex() <= index {
		if err := c.Barrier(ctx); err != nil { // appends an empty entry
			return err
		}
	}
	return c.await(ctx, "taking a snapshot", func(r *running) raft.Future { return r.raft.Snapshot() })
}
