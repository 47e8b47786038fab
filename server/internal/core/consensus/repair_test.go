package consensus

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// checkAndAppend opens the stores, expects exactly the entries first to last, and appends next.
func checkAndAppend(t *testing.T, dir string, first, last, next uint64) {
	t.Helper()
	s, err := openStores(dir, silent)
	must(t, err)
	defer func() { must(t, s.Close()) }()
	if got, _ := s.Log.LastIndex(); got != last {
		t.Fatalf("last index is %d, want %d", got, last)
	}
	var l raft.Log
	for i := first; i <= last; i++ {
		if err := s.Log.GetLog(i, &l); err != nil || !bytes.Equal(l.Data, entry(i).Data) {
			t.Fatalf("entry %d is %q, %v", i, l.Data, err)
		}
	}
	if err := s.Log.GetLog(last+1, &l); !errors.Is(err, raft.ErrLogNotFound) {
		t.Fatalf("reading past the end: %v", err)
	}
	must(t, s.Log.StoreLog(entry(next)))
}

// truncateWithoutIndex truncates the log as raft-wal v0.4.0 did: only in the segment table.
func truncateWithoutIndex(t *testing.T, dir string, last uint64) {
	t.Helper()
	stable, err := openStable(filepath.Join(dir, raftDir))
	must(t, err)
	state, err := stable.Load("")
	must(t, err)
	tail := &state.Segments[len(state.Segments)-1]
	next := *tail
	next.ID, next.BaseIndex, next.MinIndex = state.NextSegmentID, last+1, last+1
	tail.SealTime, tail.MaxIndex = time.Now(), last
	state.Segments, state.NextSegmentID = append(state.Segments, next), next.ID+1
	stable.lowerMark(last)
	must(t, errors.Join(stable.CommitState(state), stable.Close()))
}

func TestSegmentsWithoutIndexOpen(t *testing.T) {
	dir := populatedStores(t)
	truncateWithoutIndex(t, dir, 17)
	checkAndAppend(t, dir, 1, 17, 18)
	checkAndAppend(t, dir, 1, 18, 19)
	truncateWithoutIndex(t, dir, 18)
	checkAndAppend(t, dir, 1, 18, 19)

	s, err := openStores(dir, silent)
	must(t, err)
	must(t, errors.Join(s.Log.DeleteRange(12, 19), s.Close()))
	checkAndAppend(t, dir, 1, 11, 12)

	must(t, os.Truncate(segments(t, dir)[0], 400))
	if _, err := openStores(dir, silent); !errors.Is(err, errDamaged) {
		t.Errorf("opening a truncated segment: %v", err)
	}
}

func TestCrashAfterSealingTheTail(t *testing.T) {
	dir := populatedStores(t)
	s, meta := openFailing(t, dir)
	meta.at = before
	if err := s.Log.DeleteRange(15, 20); !errors.Is(err, errInterrupted) {
		t.Fatal(err)
	}
	must(t, crash(s))
	checkAndAppend(t, dir, 1, 20, 21)
	checkAndAppend(t, dir, 1, 21, 22)
}

func TestCrashAfterInstallingSnapshot(t *testing.T) {
	for name, tc := range map[string]struct{ index, term, first, last, next uint64 }{
		"beyond the log":       {50, 8, 51, 0, 51},
		"one beyond the log":   {21, 7, 22, 0, 22},
		"conflicting":          {15, 8, 16, 0, 16},
		"conflicting last":     {20, 8, 21, 0, 21},
		"own snapshot":         {15, 7, 1, 20, 21},
		"own snapshot of last": {20, 7, 1, 20, 21},
	} {
		t.Run(name, func(t *testing.T) {
			dir := populatedStores(t)
			s, err := openStores(dir, silent)
			must(t, err)
			sink, err := s.Snapshots.Create(1, tc.index, tc.term, raft.Configuration{}, 1, nil)
			must(t, err)
			must(t, errors.Join(sink.Close(), crash(s)))
			checkAndAppend(t, dir, tc.first, tc.last, tc.next)
			checkAndAppend(t, dir, tc.first, tc.next, tc.next+1)
		})
	}
}
