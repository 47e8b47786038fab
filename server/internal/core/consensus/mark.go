package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// markInterval is the maximum number of entries between updates of the mark. An update costs as much
// as several appends.
const markInterval = 8192

// markedLog records a lower bound on the log's last index, called the mark, in the stable store.
// The mark detects lost entries: raft-wal silently recreates a missing tail segment and treats a
// segment with a destroyed header as empty, but a server that has lost acknowledged entries must
// not vote.
//
// The mark never exceeds the durable log. It is raised after an append. A tail truncation lowers
// it in the same transaction that stores the new segment table. The mark is written with every
// write to the stable store, at the first append to a segment so that no segment is lost
// unnoticed, and every markInterval entries.
//
// Raft appends entries and truncates the end of the log in one goroutine. Another goroutine
// truncates only the start of the log.
type markedLog struct {
	*wal.WAL
	stable   *stableStore
	segments *segmentFS
}

// openLog opens or creates the log in dir. meta holds its segment table, and is the stable store
// except in tests.
func openLog(dir string, stable *stableStore, meta types.MetaStore, logger *slog.Logger) (*markedLog, error) {
	segments := &segmentFS{FS: walfs.New()}
	filer := scanningFiler{segment.NewFiler(dir, segments)}
	if err := finishRotation(dir, meta, filer); err != nil {
		return nil, err
	}
	log, err := wal.Open(dir, wal.WithMetaStore(meta), wal.WithSegmentFiler(filer), wal.WithLogger(raftLogger(logger)))
	if err != nil {
		return nil, err
	}
	return &markedLog{log, stable, segments}, nil
}

// StoreLog implements raft.LogStore.
func (m *markedLog) StoreLog(l *raft.Log) error { return m.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (m *markedLog) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	if err := m.WAL.StoreLogs(logs); err != nil {
		if cause := m.segments.failed.Load(); cause != nil && errors.Is(err, wal.ErrSealed) {
			return fmt.Errorf("creating the next segment: %w", *cause) // raft-wal only logs it
		}
		return err
	}
	return m.stable.raiseMark(logs[len(logs)-1].Index)
}

// DeleteRange implements raft.LogStore.
func (m *markedLog) DeleteRange(from, to uint64) error {
	first, err := m.FirstIndex()
	if err != nil {
		return err
	}
	last, err := m.LastIndex()
	if err != nil {
		return err
	}
	if from <= last && to >= last {
		end := uint64(0) // the whole log is deleted
		if from > first {
			end = from - 1
		}
		m.stable.lowerMark(end) // written in one transaction with the remaining segments
	}
	return m.WAL.DeleteRange(from, to)
}

// check compares the opened log with the mark.
func (m *markedLog) check() error {
	last, err := m.LastIndex()
	if err != nil {
		return err
	}
	mark := m.stable.last.Load()
	switch {
	case last == 0 && mark > 0:
		return fmt.Errorf("the log is empty, but this server had written at least entry %d: %w", mark, errDamaged)
	case last < mark:
		return fmt.Errorf("the log ends at entry %d, but this server had written at least entry %d: %w", last, mark, errDamaged)
	}
	m.stable.last.Store(last)
	return nil
}

// segmentFS creates segment files. After a failure, it records the error and deletes the file,
// because raft-wal would treat a partial file as a segment.
type segmentFS struct {
	*walfs.FS
	failed atomic.Pointer[error]
}

// Create implements types.VFS.
func (s *segmentFS) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := s.FS.Create(dir, name, size)
	if err == nil {
		return f, nil
	}
	if !errors.Is(err, fs.ErrExist) {
		_ = os.Remove(filepath.Join(dir, name))
	}
	s.failed.Store(&err)
	return nil, err
}
