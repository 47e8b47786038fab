package bench

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/server/inspect"
)

// measureRestart snapshots the state and restores it into an empty store. It then restarts a
// follower as a separate process, as in a real cluster, and waits until it has caught up.
func (r *run) measureRestart(ctx context.Context, result *Result) error {
	if _, err := r.waitLeader(ctx); err != nil { // leadership may have moved on a busy host
		return err
	}
	i := len(r.servers) - 1
	if i == int(r.leader.Load()) && i > 0 {
		i--
	}
	store := r.servers[i].Store()
	file, err := os.Create(filepath.Join(r.dir, "snapshot"))
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	began := time.Now()
	if err := store.View().Write(file); err != nil {
		return err
	}
	result.SnapshotSeconds = time.Since(began).Seconds()
	if result.SnapshotBytes, err = file.Seek(0, io.SeekCurrent); err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	restored := inspect.NewStore()
	began = time.Now()
	if err := inspect.Restore(restored, file); err != nil {
		return err
	}
	result.RestoreSeconds = time.Since(began).Seconds()
	result.SnapshotPause = measureSnapshotPause(restored)

	revision := store.Revision()
	r.stops[i]()
	select {
	case <-r.exited[i]:
	case <-ctx.Done():
		return ctx.Err()
	}
	if result.FailoverSeconds, err = r.measureFailover(ctx, i); err != nil {
		return err
	}
	took, err := r.restart(ctx, i, revision)
	result.RestartSeconds = took.Seconds()
	return err
}

// measureFailover returns the seconds until all agents have received their assignments from a
// server other than the stopped one, if there is another.
func (r *run) measureFailover(ctx context.Context, stopped int) (float64, error) {
	began := time.Now()
	for tick := time.NewTicker(time.Millisecond); len(r.servers) > 1; {
		sessions := 0
		for i, s := range r.servers {
			if i != stopped {
				sessions += s.Sessions()
			}
		}
		if sessions >= r.plane.Nodes {
			break
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return 0, fmt.Errorf("waiting for the agents of a stopped server to reconnect (%d of %d): %w", sessions, r.plane.Nodes, ctx.Err())
		}
	}
	return time.Since(began).Seconds(), nil
}

// measureSnapshotPause returns the longest time, in milliseconds, to create a view of a
// just-modified state over several runs. That is the only part of a snapshot that blocks the log.
func measureSnapshotPause(store *inspect.Store) (longest float64) {
	for i := range 20 {
		store.Update(store.Revision()+1, time.Now(), func(tx *inspect.Tx) { tx.SetClusterID(fmt.Sprint("c", i)) })
		began := time.Now()
		store.View()
		longest = max(longest, float64(time.Since(began).Nanoseconds())/1e6)
	}
	return longest
}
