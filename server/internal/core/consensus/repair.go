package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// scanningFiler reads sealed segments that have no index block. raft-wal v0.4.0 left one behind
// whenever it truncated the log's tail (hashicorp/raft-wal#31), and no later version reads them.
// The entries are intact, so the index is rebuilt in memory and the file is not modified.
type scanningFiler struct{ types.SegmentFiler }

// Open implements types.SegmentFiler.
func (f scanningFiler) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	if info.IndexStart != 0 {
		return f.SegmentFiler.Open(info)
	}
	scanned, err := f.RecoverTail(info)
	if err != nil {
		return nil, err
	}
	if last := scanned.LastIndex(); last < info.MaxIndex {
		_ = scanned.Close()
		return nil, fmt.Errorf("segment %s ends at entry %d, expected %d: %w", segment.FileName(info), last, info.MaxIndex, errDamaged)
	}
	return scanned, nil
}

// finishRotation adds a new tail segment if the current one is sealed on disk. raft-wal seals the
// file before it updates the segment table, and after a crash in between it rejects every append.
func finishRotation(dir string, meta types.MetaStore, filer types.SegmentFiler) error {
	state, err := meta.Load(dir)
	if err != nil || len(state.Segments) == 0 {
		return err
	}
	tail := &state.Segments[len(state.Segments)-1]
	file, err := filer.RecoverTail(*tail)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // raft-wal creates the file, and markedLog.check detects lost entries
	}
	if err != nil {
		return err
	}
	last := file.LastIndex()
	sealed, _, err := file.Sealed()
	if err := errors.Join(err, file.Close()); err != nil || !sealed {
		return err
	}
	base := max(last+1, tail.BaseIndex)
	next := types.SegmentInfo{ID: state.NextSegmentID, BaseIndex: base, MinIndex: base, Codec: tail.Codec, SizeLimit: tail.SizeLimit, CreateTime: time.Now()}
	state.NextSegmentID++
	if last == 0 { // the segment's only batch was torn
		*tail = next
	} else {
		// IndexStart stays 0 because the crash may have torn the index block.
		tail.MaxIndex, tail.SealTime = last, next.CreateTime
		state.Segments = append(state.Segments, next)
	}
	return meta.CommitState(state)
}

// dropSupersededLog finishes an interrupted snapshot installation. hashicorp/raft stores the
// snapshot and then deletes the log. After a crash in between, the log ends before the snapshot or
// conflicts with it, and the next entry cannot be appended.
func (s *Stores) dropSupersededLog(logger *slog.Logger) error {
	snapshots, err := s.Snapshots.List()
	if err != nil || len(snapshots) == 0 {
		return err
	}
	newest := snapshots[0]
	first, firstErr := s.Log.FirstIndex()
	last, lastErr := s.Log.LastIndex()
	if err := errors.Join(firstErr, lastErr); err != nil || last == 0 || first > newest.Index {
		return err
	}
	var entry raft.Log
	conflicts := s.Log.GetLog(newest.Index, &entry) == nil && entry.Term != newest.Term
	if last >= newest.Index && !conflicts {
		return nil
	}
	_, content, err := s.Snapshots.Open(newest.ID) // verifies the checksum
	if err != nil {
		return storeProblem(s.dir, snapshotsDir, err)
	}
	_ = content.Close()
	logger.Info("removing log entries superseded by an installed snapshot", "first", first, "last", last, "snapshot", newest.Index)
	return s.Log.DeleteRange(first, last)
}
