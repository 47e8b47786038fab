package consensus

import (
	"errors"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
)

// failStopLog refuses all writes after a failed one, because memory and disk may then disagree.
// hashicorp/raft would retry and keep standing for election indefinitely, so Run returns instead.
type failStopLog struct {
	raft.LogStore
	failed chan struct{} // closed by the first failure

	mu  sync.Mutex
	err error
}

func newFailStopLog(l raft.LogStore) *failStopLog {
	return &failStopLog{LogStore: l, failed: make(chan struct{})}
}

// StoreLog implements raft.LogStore.
func (f *failStopLog) StoreLog(l *raft.Log) error { return f.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (f *failStopLog) StoreLogs(logs []*raft.Log) error {
	if err := f.failure(); err != nil {
		return err
	}
	return f.recordError(f.LogStore.StoreLogs(logs))
}

// DeleteRange implements raft.LogStore.
func (f *failStopLog) DeleteRange(from, to uint64) error {
	if err := f.failure(); err != nil {
		return err
	}
	return f.recordError(f.LogStore.DeleteRange(from, to))
}

// IsMonotonic implements raft.MonotonicLogStore.
func (f *failStopLog) IsMonotonic() bool {
	s, ok := f.LogStore.(raft.MonotonicLogStore)
	return ok && s.IsMonotonic()
}

// failure returns the first write error.
func (f *failStopLog) failure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// recordError records the first error and returns err.
func (f *failStopLog) recordError(err error) error {
	if err == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil {
		f.err = err
		close(f.failed)
	}
	return err
}

// writeProblem reports that the log at path cannot be written. All acknowledged entries are
// durable.
func writeProblem(path string, err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return problem.New(problem.Exhausted, path, "the disk is full: %w", err).
			WithRemedy("free space on the disk that holds %s, then start this server again; nothing that was acknowledged is lost", path)
	}
	return problem.New(problem.Unavailable, path, "the log cannot be written: %w", err).
		WithRemedy("repair the disk that holds %s, then start this server again; nothing that was acknowledged is lost", path)
}
