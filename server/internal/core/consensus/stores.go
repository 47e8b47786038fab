package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"syscall"

	"github.com/hashicorp/raft"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/berthd/berth/problem"
)

const (
	raftDir      = "raft"      // under the data directory
	walDir       = "log"       // under raftDir
	snapshotsDir = "snapshots" // under raftDir; hashicorp/raft defines this name
	// keepSnapshots is the number of snapshots on disk: the latest and a fallback.
	keepSnapshots = 2
	// cachedEntries is the number of recent entries that are cached for followers, at most
	// MaxEntry bytes each.
	cachedEntries = 512
)

// Stores hold Raft's durable state.
type Stores struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	// Close releases the stores. It may be nil.
	Close func() error

	dir string // used in messages; empty for in-memory stores
}

// openStores opens or creates the stores under dataDir.
func openStores(dataDir string, logger *slog.Logger) (_ *Stores, err error) {
	if err := checkInterruptedRecovery(dataDir); err != nil {
		return nil, err
	}
	dir := filepath.Join(dataDir, raftDir)
	if err := os.MkdirAll(filepath.Join(dir, walDir), 0o700); err != nil {
		return nil, storeProblem(dir, walDir, err)
	}
	var stable *stableStore
	err = guard(func() (err error) {
		stable, err = openStable(dir)
		return err
	})
	if err != nil {
		return nil, storeProblem(dir, stableFile, err)
	}
	s := &Stores{Stable: stable, Close: stable.Close, dir: dir}
	defer func() {
		if err != nil {
			_ = s.Close()
		}
	}()
	var log *markedLog
	err = guard(func() (err error) {
		log, err = openLog(filepath.Join(dir, walDir), stable, stable, logger)
		return err
	})
	if err != nil {
		return nil, storeProblem(dir, walDir, err)
	}
	s.Close = func() error { return errors.Join(log.Close(), stable.Close()) }
	if err := log.check(); err != nil {
		return nil, storeProblem(dir, stable.tail(), err)
	}
	s.Log = checkedLog{log}
	if err := removeUnfinished(filepath.Join(dir, snapshotsDir)); err != nil {
		return nil, storeProblem(dir, snapshotsDir, err)
	}
	if s.Snapshots, err = raft.NewFileSnapshotStoreWithLogger(dir, keepSnapshots, raftLogger(logger)); err != nil {
		return nil, storeProblem(dir, snapshotsDir, err)
	}
	if err := guard(func() error { return s.dropSupersededLog(logger) }); err != nil {
		return nil, storeProblem(dir, walDir, err)
	}
	// Test a write now. Raft panics if its first write fails, and a full disk would then be
	// reported as damage.
	if err := guard(func() error { return stable.db.Update(stable.mark) }); err != nil {
		return nil, storeProblem(dir, stableFile, err)
	}
	return s, guard(s.check)
}

// removeUnfinished deletes partial snapshots left by a full disk or a crash. hashicorp/raft
// ignores them, and they can be as large as complete ones.
func removeUnfinished(snapshots string) error {
	partial, err := filepath.Glob(filepath.Join(snapshots, "*.tmp"))
	for _, dir := range partial {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// check detects a gap between the latest snapshot and the log, on which Raft would panic.
func (s *Stores) check() error {
	first, err := s.Log.FirstIndex()
	if err != nil {
		return storeProblem(s.dir, walDir, err)
	}
	snapshots, err := s.Snapshots.List()
	if err != nil {
		return storeProblem(s.dir, snapshotsDir, err)
	}
	var newest uint64
	for _, m := range snapshots {
		newest = max(newest, m.Index)
	}
	if first > newest+1 {
		return storeProblem(s.dir, snapshotsDir, fmt.Errorf(
			"the log begins at entry %d, and the newest readable snapshot ends at %d: %w", first, newest, errDamaged))
	}
	return nil
}

// guard converts a panic in f, or a fault in a truncated memory-mapped file, to an error.
func guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			if e, ok := r.(error); ok {
				err = fmt.Errorf("%w: %w", errDamaged, e)
			} else {
				err = fmt.Errorf("%w: %v", errDamaged, r)
			}
		}
	}()
	return f()
}

// storeProblem describes an error in the named file of the stores in dir, with its remedy.
func storeProblem(dir, name string, err error) error {
	path := filepath.Join(dir, name)
	var p *problem.Error
	if errors.As(err, &p) {
		return err
	}
	var errno syscall.Errno
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return problem.New(problem.Conflict, path, "another process holds the file: %w", err).
			WithRemedy("stop the other server that runs on this data directory")
	case !errors.Is(err, errDamaged) && errors.As(err, &errno) && !errors.Is(err, fs.ErrNotExist):
		return problem.New(problem.Unavailable, path, "the server's store cannot be used: %w", err).
			WithRemedy("check the disk, its free space and the permissions, then start the server again")
	}
	return problem.New(problem.Internal, path, "the server's store is damaged: %w", err).
		WithRemedy("if a quorum of the other servers is alive, move %s away and start this server again: it joins them and gets the state from them. "+
			"If not, run `berth operator raft recover` on an undamaged server, or start this one with an empty data directory and restore a snapshot that was saved before", dir)
}
