package consensus_test

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/server/internal/core/consensus"
)

func TestSaveSnapshotWithoutQuorum(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster) {
		l := c.three()
		c.propose(l, "in the snapshot")
		if _, err := l.SaveSnapshot(t.Context(), io.Discard); err != nil {
			t.Fatal(err)
		}
		c.propose(l, "in the log")
		c.stop("a", "b", "c")
		s := c.start(l.id, 3, nil, func(conf *consensus.Config) { conf.NewFSM = func() raft.FSM { return &journal{} } })
		time.Sleep(time.Second)
		var file, state bytes.Buffer
		_, saveErr := s.SaveSnapshot(t.Context(), &file)
		_, readErr := consensus.ReadSnapshot(&file, &state)
		saved := &journal{}
		if err := errors.Join(saveErr, readErr, saved.Restore(io.NopCloser(&state))); err != nil || !slices.Equal(saved.all(), l.fsm.all()) {
			t.Errorf("saved %q, %v", saved.all(), err)
		}
	})
}

// stoppedServer returns a data directory with entry x in a snapshot and entry y after it.
func stoppedServer(t *testing.T) string {
	dir := t.TempDir()
	s := startLoopback(t, dir, 1, nil, nil)
	eventually(t, "leader", s.IsLeader)
	_, errX := s.Propose(t.Context(), []byte("x"))
	_, errSave := s.SaveSnapshot(t.Context(), io.Discard)
	_, errY := s.Propose(t.Context(), []byte("y"))
	s.cancel()
	err := errors.Join(errX, errSave, errY, <-s.ended)
	s.ended <- nil
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestPastAddresses(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	if got := consensus.PastAddresses(t.TempDir(), log); got != nil {
		t.Errorf("a new server has had the addresses %q", got)
	}
	if got := consensus.PastAddresses(stoppedServer(t), log); len(got) != 1 {
		t.Errorf("addresses = %q, want one", got)
	}
}

// recoverDir recovers the result of stoppedServer and returns the backup directory.
func recoverDir(t *testing.T, dir string) string {
	t.Helper()
	state := &journal{}
	survivor, err := consensus.OpenSurvivor(t.Context(), dir, state)
	if err != nil {
		t.Fatal(err)
	}
	backup, err := survivor.Recover()
	if err := errors.Join(err, survivor.Close()); err != nil || !slices.Equal(state.all(), []string{"x", "y"}) {
		t.Fatalf("recovered %q, %v", state.all(), err)
	}
	return backup
}

func TestRecoverWithCorruptSnapshot(t *testing.T) {
	dir := stoppedServer(t)
	corrupt := func() {
		files, _ := filepath.Glob(filepath.Join(dir, "raft/snapshots/*/state.bin"))
		if err := os.WriteFile(files[0], []byte("garbage"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	corrupt()
	recoverDir(t, dir) // the log is complete
	recoverDir(t, dir)
	corrupt() // now the snapshot is the only copy
	if _, err := consensus.OpenSurvivor(t.Context(), dir, &journal{}); !problem.Is(err, problem.Internal) {
		t.Errorf("got %v, want a damaged store", err)
	}
}

func TestInterruptedRecovery(t *testing.T) {
	dir := stoppedServer(t)
	backup := recoverDir(t, dir)
	stores, staging := filepath.Join(dir, "raft"), filepath.Join(dir, "raft.recovering")
	if err := errors.Join(os.Mkdir(staging, 0o700), os.Rename(stores, filepath.Join(staging, "raft"))); err != nil {
		t.Fatal(err)
	}
	_, err := consensus.New(consensus.Config{DataDir: dir, FSM: &journal{}, Transport: &raft.InmemTransport{}, GossipBind: "127.0.0.1:0"})
	if err == nil || !strings.Contains(err.Error(), "recovery was interrupted") {
		t.Fatalf("starting the server: %v", err)
	}
	if err := os.Rename(backup, stores); err != nil {
		t.Fatal(err)
	}
	recoverDir(t, dir)
}
