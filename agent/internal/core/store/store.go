// Package store persists an agent's state across restarts: the node ID, assignments, task records
// and unacknowledged reports. It uses one bbolt file, and keeps a plain-text copy of the node ID.
//
// A completed write survives a crash. A corrupt file is detected when it is opened and moved
// aside, never partially read. Concurrent writers share one disk sync. Every value has a checksum,
// because bbolt has none for data.
//
// The runner stores assignments here before acting on them. Secrets are never stored.
package store

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"time"

	"github.com/google/uuid"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/problem"
)

const (
	fileName   = "state.db"
	nodeIDName = "node-id"
	// lockWait is how long Open waits for another agent to release the file.
	lockWait = time.Second
	// format is the layout version, and names the root bucket.
	format = 1
)

// Store is an open store. It is safe for concurrent use.
type Store struct {
	db     *bbolt.DB
	log    *slog.Logger
	nodeID string
	lost   string // why the previous file was moved aside, or ""

	pendingMu sync.Mutex
	pending   []*write
	commitMu  sync.Mutex
	broken    error // set when writes are no longer allowed; guarded by commitMu
}

// write is one caller's change, waiting for its commit.
type write struct {
	fn       func(*bbolt.Tx) error
	finalize func(*bbolt.Tx) error // runs once after all writes of the transaction; may be nil
	done     bool
	err      error
}

// Open opens or creates the store in dir, which is a child of the agent's data directory, and migrates the
// data of earlier releases in both. A corrupt file is moved aside, which Lost reports.
func Open(dir string, log *slog.Logger) (*Store, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("creating the agent's state directory: %w", err)
	}
	s := &Store{log: log}
	path := filepath.Join(dir, fileName)
	db, err := openChecked(path, filepath.Dir(dir))
	if corrupt := (*corruptError)(nil); errors.As(err, &corrupt) {
		s.lost = corrupt.Error()
		if err := moveAside(path, log, corrupt); err != nil {
			return nil, err
		}
		db, err = openChecked(path, filepath.Dir(dir))
	}
	if err != nil {
		return nil, err
	}
	s.db = db
	if err := s.loadNodeID(filepath.Join(dir, nodeIDName)); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// Close closes the file. Later writes fail.
func (s *Store) Close() error {
	s.commitMu.Lock()
	defer s.commitMu.Unlock()
	if s.broken == nil {
		s.broken = errors.New("the agent's store is closed")
	}
	return s.db.Close()
}

// NodeID returns the node's ID, which is generated when the data directory is first used.
func (s *Store) NodeID() string { return s.nodeID }

// Lost returns why the previous state was discarded, or "".
func (s *Store) Lost() string { return s.lost }

// corruptError reports a corrupt store file.
type corruptError struct{ reason string }

func (e *corruptError) Error() string { return e.reason }

func corruptf(format string, args ...any) error {
	return &corruptError{fmt.Sprintf(format, args...)}
}

// openChecked opens the file, reads all of it, so that damage is detected at startup, and
// migrates it.
func openChecked(path, dataDir string) (db *bbolt.DB, err error) {
	// Damaged pages make bbolt read outside its memory map. Turn that fault into an error.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			db, err = nil, corruptf("reading the file failed: %v", r)
		}
	}()
	db, err = bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockWait, FreelistType: bbolt.FreelistMapType})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, problem.New(problem.Conflict, path, "another agent is using this data directory").
			WithRemedy("stop it, or give this agent another -data-dir")
	case errors.Is(err, berrors.ErrInvalid), errors.Is(err, berrors.ErrVersionMismatch), errors.Is(err, berrors.ErrChecksum):
		return nil, corruptf("the file is truncated or not a store: %v", err)
	case err != nil && isIO(err):
		return nil, fmt.Errorf("opening the agent's store %s: %w", path, err)
	case err != nil:
		return nil, corruptf("opening the file failed: %v", err)
	}
	if err := checkAll(db); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	if err := db.Update(func(tx *bbolt.Tx) error { return prepare(tx, dataDir) }); err != nil {
		return nil, errors.Join(fmt.Errorf("preparing the agent's store %s: %w", path, err), db.Close())
	}
	return db, nil
}

// isIO distinguishes system errors, such as a full disk, from corrupt content.
func isIO(err error) bool {
	var path *os.PathError
	return errors.As(err, &path)
}

// moveAside renames a corrupt file to the first free state.db.corrupt-N.
func moveAside(path string, log *slog.Logger, cause error) error {
	for n := 1; ; n++ {
		target := fmt.Sprintf("%s.corrupt-%d", path, n)
		if _, err := os.Lstat(target); err == nil {
			continue
		}
		if err := os.Rename(path, target); err != nil {
			return fmt.Errorf("moving the corrupt store aside: %w", err)
		}
		log.Error("the agent's store is corrupt and was moved aside; workloads keep running and will be recovered from the servers' state",
			"file", path, "moved_to", target, "reason", cause.Error())
		return nil
	}
}

// loadNodeID reads the node ID from the store or the plain file, or generates one. It then writes
// it to both.
func (s *Store) loadNodeID(path string) error {
	stored, err := s.meta(metaNodeID)
	if err != nil {
		return err
	}
	plain := ""
	if b, err := os.ReadFile(path); err == nil {
		if id, err := uuid.ParseBytes(bytes.TrimSpace(b)); err == nil {
			plain = id.String()
		} else {
			s.log.Warn("rewriting the node-id file, which has no valid ID", "file", path)
		}
	}
	switch {
	case stored != nil:
		s.nodeID = string(stored)
	case plain != "":
		s.nodeID = plain
	default:
		s.nodeID = uuid.NewString()
	}
	if stored == nil {
		if err := s.setMeta(metaNodeID, []byte(s.nodeID)); err != nil {
			return fmt.Errorf("storing the node's id: %w", err)
		}
	}
	if plain == s.nodeID {
		return nil
	}
	if plain != "" {
		s.log.Warn("the node-id file differs from the store; the store's id is kept", "file", path, "node", s.nodeID)
	}
	if err := atomicfile.Write(path, []byte(s.nodeID+"\n"), 0o600, atomicfile.SyncDir); err != nil {
		return fmt.Errorf("writing the node's id: %w", err)
	}
	return nil
}
