package consensus

import (
	"sync"

	"github.com/hashicorp/raft"
)

// logTail tells idle pipelines when the log grows.
type logTail struct {
	mu    sync.Mutex
	index uint64        // of the entry that was appended last; 0 if this process has appended none
	moved chan struct{} // closed at the next append; nil without a waiter
}

// after returns a channel that is closed at the next append, or nil if the log does not end at index.
func (t *logTail) after(index uint64) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.index == 0 || t.index != index {
		return nil
	}
	if t.moved == nil {
		t.moved = make(chan struct{})
	}
	return t.moved
}

// advance is called before entries are written.
func (t *logTail) advance(logs []*raft.Log) {
	if len(logs) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.index = logs[len(logs)-1].Index
	if t.moved != nil {
		close(t.moved)
		t.moved = nil
	}
}
