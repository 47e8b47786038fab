package consensus

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/berthd/berth/internal/lib/atomicfile"
)

// The stable store has two buckets. Each value is followed by its CRC-32C, because bbolt checksums
// only its meta pages.
const stableFile = "stable.db"

var (
	stableBucket = []byte("stable") // raft's term and vote, and this package's keys
	walBucket    = []byte("wal")    // the log's segment table
	walKey       = []byte("state")
	keyLogEnd    = []byte("berth/log-end")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

// errDamaged is wrapped by every error about a store's content.
var errDamaged = errors.New("the content is damaged")

// stableStore is a raft.StableStore and a raft-wal MetaStore in one bbolt file. The file's lock
// also prevents other processes from using the data directory.
type stableStore struct {
	db *bbolt.DB
	// last is the last log entry that is known to be durable (see markedLog). Every write stores
	// it under keyLogEnd. marked is a lower bound on the stored value, and base is the first index
	// of the tail segment.
	last, marked, base atomic.Uint64
}

// openStable opens or creates the store in dir.
func openStable(dir string) (*stableStore, error) {
	path := filepath.Join(dir, stableFile)
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if err := checkNew(dir); err != nil {
			return nil, err
		}
		if err := makeStable(dir, path); err != nil {
			return nil, err
		}
	}
	// Wait for the lock only as long as a previous process needs to exit.
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: 2 * time.Second})
	if err != nil {
		return nil, err
	}
	s := &stableStore{db: db}
	opened := false
	defer func() { // release the file lock even if damage makes bbolt panic
		if !opened {
			_ = db.Close()
		}
	}()
	if err := s.verify(); err != nil {
		return nil, err
	}
	mark, err := s.GetUint64(keyLogEnd)
	if err != nil {
		return nil, err
	}
	s.last.Store(mark)
	s.marked.Store(mark)
	opened = true
	return s, nil
}

// checkNew returns an error if dir has a log or snapshots but no stable store. The stable store is
// created first, so a crash cannot cause this. Opening such a log would make raft-wal delete the
// segments that it does not know.
func checkNew(dir string) error {
	for _, pattern := range []string{filepath.Join(walDir, "*.wal"), filepath.Join(snapshotsDir, "*")} {
		found, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			return err
		}
		if len(found) > 0 {
			return fmt.Errorf("the stable store is missing, but %s exists: %w", found[0], errDamaged)
		}
	}
	return nil
}

// makeStable creates the file under a temporary name, so that a crash never leaves an unreadable
// one.
func makeStable(dir, path string) error {
	tmp := path + ".tmp"
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	db, err := bbolt.Open(tmp, 0o600, &bbolt.Options{Timeout: 2 * time.Second})
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, b := range [][]byte{stableBucket, walBucket} {
			if _, err := tx.CreateBucketIfNotExists(b); err != nil {
				return err
			}
		}
		return nil
	})
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, path); err != nil {
		return err
	}
	return atomicfile.Sync(dir)
}

// verify checks the checksum of every stored value.
func (s *stableStore) verify() error {
	return s.db.View(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{stableBucket, walBucket} {
			b := tx.Bucket(name)
			if b == nil {
				return fmt.Errorf("bucket %q is missing: %w", name, errDamaged)
			}
			err := b.ForEach(func(k, v []byte) error {
				_, err := unseal(k, v)
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// seal appends the checksum of key and value to value.
func seal(key, value []byte) []byte {
	sum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
	out := make([]byte, 0, len(value)+4)
	return binary.LittleEndian.AppendUint32(append(out, value...), sum)
}

// unseal verifies the checksum and returns a copy of the value.
func unseal(key, sealed []byte) ([]byte, error) {
	if len(sealed) < 4 {
		return nil, fmt.Errorf("key %q: %w", key, errDamaged)
	}
	value := append([]byte{}, sealed[:len(sealed)-4]...)
	sum := crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
	if binary.LittleEndian.Uint32(sealed[len(value):]) != sum {
		return nil, fmt.Errorf("key %q: %w", key, errDamaged)
	}
	return value, nil
}

func (s *stableStore) get(bucket, key []byte) (value []byte, err error) {
	err = s.db.View(func(tx *bbolt.Tx) error {
		if sealed := tx.Bucket(bucket).Get(key); sealed != nil {
			value, err = unseal(key, sealed)
		}
		return err
	})
	return value, err
}

func (s *stableStore) set(bucket, key, value []byte) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		if err := s.mark(tx); err != nil {
			return err
		}
		if value == nil {
			return tx.Bucket(bucket).Delete(key)
		}
		return tx.Bucket(bucket).Put(key, seal(key, value))
	})
}

// mark stores the log's last durable index.
func (s *stableStore) mark(tx *bbolt.Tx) error {
	end := binary.LittleEndian.AppendUint64(nil, s.last.Load())
	return tx.Bucket(stableBucket).Put(keyLogEnd, seal(keyLogEnd, end))
}

// lowerMark lowers the mark before a truncation to last. The next write stores it.
func (s *stableStore) lowerMark(last uint64) {
	s.last.Store(last)
	s.marked.Store(min(s.marked.Load(), last))
}

// raiseMark records that the log is durable up to index.
func (s *stableStore) raiseMark(index uint64) error {
	s.last.Store(index)
	if marked := s.marked.Load(); marked >= s.base.Load() && index < marked+markInterval {
		return nil
	}
	if err := s.db.Update(s.mark); err != nil {
		return fmt.Errorf("recording the end of the log: %w", err)
	}
	s.marked.Store(index)
	return nil
}

// Set implements raft.StableStore.
func (s *stableStore) Set(key, value []byte) error { return s.set(stableBucket, key, value) }

// Get implements raft.StableStore. A missing key returns nil.
func (s *stableStore) Get(key []byte) ([]byte, error) { return s.get(stableBucket, key) }

// SetUint64 implements raft.StableStore.
func (s *stableStore) SetUint64(key []byte, v uint64) error {
	return s.Set(key, binary.LittleEndian.AppendUint64(nil, v))
}

// GetUint64 implements raft.StableStore. A missing key returns 0.
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	switch {
	case err != nil || v == nil:
		return 0, err
	case len(v) != 8:
		return 0, fmt.Errorf("key %q has %d bytes, not 8: %w", key, len(v), errDamaged)
	}
	return binary.LittleEndian.Uint64(v), nil
}

// Load implements types.MetaStore for the directory that was opened.
func (s *stableStore) Load(string) (types.PersistentState, error) {
	var state types.PersistentState
	raw, err := s.get(walBucket, walKey)
	if err != nil || raw == nil {
		return state, err
	}
	if err := json.Unmarshal(raw, &state); err != nil {
		return state, fmt.Errorf("reading the log's segments: %w: %w", errDamaged, err)
	}
	s.rebase(state)
	return state, nil
}

// rebase records the first index of the tail segment.
func (s *stableStore) rebase(state types.PersistentState) {
	if n := len(state.Segments); n > 0 {
		s.base.Store(state.Segments[n-1].BaseIndex)
	}
}

// tail returns the tail segment's path, relative to the stores' directory.
func (s *stableStore) tail() string {
	state, err := s.Load("")
	if err != nil || len(state.Segments) == 0 {
		return walDir
	}
	return filepath.Join(walDir, segment.FileName(state.Segments[len(state.Segments)-1]))
}

// CommitState implements types.MetaStore.
func (s *stableStore) CommitState(state types.PersistentState) error {
	raw, err := json.Marshal(state)
	if err != nil {
		return err
	}
	s.rebase(state)
	return s.set(walBucket, walKey, raw)
}

// GetStable implements types.MetaStore. Raft does not use it.
func (s *stableStore) GetStable(key []byte) ([]byte, error) { return s.Get(key) }

// SetStable implements types.MetaStore.
func (s *stableStore) SetStable(key, value []byte) error { return s.Set(key, value) }

// Close implements types.MetaStore. It stores the exact mark. A failure to do so is harmless,
// because the mark is only a lower bound.
func (s *stableStore) Close() error {
	_ = s.db.Update(s.mark)
	return s.db.Close()
}
