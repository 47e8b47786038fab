package consensustest

import (
	"bytes"
	"errors"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/berthd/berth/server/internal/core/consensus"
)

// MemoryStores are in-memory stores. Like a disk, they outlive their server: pass them to a new
// one to restart it.
func MemoryStores() *consensus.Stores {
	s := raft.NewInmemStore()
	return &consensus.Stores{Log: s, Stable: s, Snapshots: &memorySnapshots{}}
}

// SlowLog is a log store with a configurable write delay.
type SlowLog struct {
	raft.LogStore
	delay atomic.Int64
}

// SetDelay sets the delay of subsequent writes.
func (s *SlowLog) SetDelay(d time.Duration) { s.delay.Store(int64(d)) }

// StoreLog implements raft.LogStore.
func (s *SlowLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (s *SlowLog) StoreLogs(l []*raft.Log) error {
	time.Sleep(time.Duration(s.delay.Load()))
	return s.LogStore.StoreLogs(l)
}

// memorySnapshots keeps the latest snapshot. Unlike raft.InmemSnapshotStore, it keeps the previous
// one until the new one is complete.
type memorySnapshots struct {
	mu      sync.Mutex
	created int
	last    *memorySnapshot
}

type memorySnapshot struct {
	store *memorySnapshots
	meta  raft.SnapshotMeta
	data  bytes.Buffer
}

// Create implements raft.SnapshotStore.
func (m *memorySnapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.created++
	return &memorySnapshot{store: m, meta: raft.SnapshotMeta{Version: version, ID: strconv.Itoa(m.created), Index: index, Term: term,
		Configuration: conf, ConfigurationIndex: confIndex}}, nil
}

// List implements raft.SnapshotStore.
func (m *memorySnapshots) List() ([]*raft.SnapshotMeta, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.last == nil {
		return nil, nil
	}
	meta := m.last.meta
	return []*raft.SnapshotMeta{&meta}, nil
}

// Open implements raft.SnapshotStore.
func (m *memorySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.last == nil || m.last.meta.ID != id {
		return nil, nil, errors.New("snapshot not found")
	}
	meta := m.last.meta
	return &meta, io.NopCloser(bytes.NewReader(m.last.data.Bytes())), nil
}

// Write implements raft.SnapshotSink.
func (s *memorySnapshot) Write(b []byte) (int, error) { return s.data.Write(b) }

// ID implements raft.SnapshotSink.
func (s *memorySnapshot) ID() string { return s.meta.ID }

// Cancel implements raft.SnapshotSink.
func (s *memorySnapshot) Cancel() error { return nil }

// Close implements raft.SnapshotSink.
func (s *memorySnapshot) Close() error {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.meta.Size = int64(s.data.Len())
	if s.store.last == nil || s.store.last.meta.Index <= s.meta.Index {
		s.store.last = s
	}
	return nil
}
