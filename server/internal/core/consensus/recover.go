package consensus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

const (
	// stagingDir, under the data directory, holds the recovered stores until they are complete.
	stagingDir = "raft.recovering"
	// backupPrefix is the name prefix of the directory in which recovery keeps the previous
	// stores.
	backupPrefix = "raft.before-recovery-"
	// recoveryGap is how many indexes recovery skips. The lost servers may have been ahead of the
	// survivor, and revisions that agents and clients have seen must not be reused.
	recoveryGap = 1_000_000
)

// keyCurrentTerm is where hashicorp/raft stores its term.
var keyCurrentTerm = []byte("CurrentTerm")

// Survivor is the locked data directory of a stopped server.
type Survivor struct {
	// Index and Term identify the last log entry. Of several survivors, the one with the highest
	// term, then the highest index, is the most recent.
	Index, Term uint64

	dataDir string
	stores  *Stores
	fsm     raft.FSM
}

// OpenSurvivor loads all state under dataDir into fsm, which must be empty. The caller must call Close.
func OpenSurvivor(ctx context.Context, dataDir string, fsm raft.FSM) (*Survivor, error) {
	if err := checkInterruptedRecovery(dataDir); err != nil {
		return nil, err
	}
	noState := problem.New(problem.NotFound, dataDir, "no Raft state found").
		WithRemedy("set -data-dir to the data directory of a server that was part of the cluster")
	info, err := os.Stat(filepath.Join(dataDir, raftDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, noState
	}
	if err != nil {
		return nil, storeProblem(dataDir, raftDir, err)
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && int(stat.Uid) != os.Geteuid() {
		return nil, problem.New(problem.Invalid, dataDir, "the data belongs to user %d, who could not read files created by user %d", stat.Uid, os.Geteuid()).
			WithRemedy("run the command with sudo -u '#%d'", stat.Uid)
	}
	stores, err := openStores(dataDir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	at, err := stores.replay(ctx, fsm)
	if err == nil && at.index == 0 {
		err = noState
	}
	if err != nil {
		_ = stores.Close()
		return nil, err
	}
	return &Survivor{Index: at.index, Term: at.term, dataDir: dataDir, stores: stores, fsm: fsm}, nil
}

// Close unlocks the data directory.
func (s *Survivor) Close() error { return s.stores.Close() }

// Recover replaces the stores with those of a single-server cluster that has the same state. It
// returns the directory that holds the previous stores.
//
// Unlike raft.RecoverCluster, it assigns a new server ID and peer set ID. Otherwise lost servers
// that return could elect a leader and overwrite the recovered log.
func (s *Survivor) Recover() (backup string, err error) {
	staging := filepath.Join(s.dataDir, stagingDir)
	backup = filepath.Join(s.dataDir, backupPrefix+time.Now().UTC().Format("20060102T150405.000Z"))
	if err = s.stage(staging); err == nil {
		err = os.Rename(s.stores.dir, backup)
	}
	if err != nil {
		_ = os.RemoveAll(staging)
		return "", fmt.Errorf("recovery failed and %s is unchanged: %w", s.stores.dir, err)
	}
	if err := os.Rename(filepath.Join(staging, raftDir), s.stores.dir); err != nil {
		return "", errors.Join(err, checkInterruptedRecovery(s.dataDir))
	}
	return backup, errors.Join(atomicfile.Sync(s.dataDir), os.Remove(staging))
}

// stage writes the recovered stores under dir.
func (s *Survivor) stage(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	stores, err := openStores(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	// The server replaces the address with its own when it becomes the leader.
	self := raft.Server{ID: raft.ServerID(newID()), Address: "recovered"}
	_, err = persist(s.fsm, stores.Snapshots, position{s.Index + recoveryGap, s.Term}, self)
	return errors.Join(err,
		stores.Stable.Set(keyServerID, []byte(self.ID)),
		stores.Stable.Set(keySet, []byte(newID())),
		stores.Stable.SetUint64(keyCurrentTerm, s.Term),
		stores.Close(), atomicfile.Sync(stores.dir))
}

// checkInterruptedRecovery keeps a server from starting empty after a crash between Recover's renames.
func checkInterruptedRecovery(dataDir string) error {
	dir := filepath.Join(dataDir, raftDir)
	_, dirErr := os.Stat(dir)
	_, stagedErr := os.Stat(filepath.Join(dataDir, stagingDir, raftDir))
	if errors.Is(dirErr, fs.ErrNotExist) && stagedErr == nil {
		return problem.New(problem.Conflict, dir, "a recovery was interrupted").
			WithRemedy("rename the newest %s* to %s and run `berth operator raft recover` again, or delete %s to rejoin as a new server", backupPrefix, raftDir, stagingDir)
	}
	return nil
}

// PeerSet returns the ID of this server's Raft cluster, or "" if it is not known yet.
func (c *Consensus) PeerSet() string {
	r := c.running.Load()
	if r == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.self.Set
}

// Foreign reports whether m belongs to another peer set, like a server from before a recovery.
func (c *Consensus) Foreign(m Member) bool {
	set := c.PeerSet()
	return m.Set != "" && set != "" && m.Set != set
}
