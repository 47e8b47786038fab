package plugins

import (
	"context"
	"sync"
)

// taskLocks serializes the operations that change a task. The agent also serializes them, but an
// RPC can return before its operation has finished: a cancelled Start may still be running in the
// plugin when the following Remove arrives.
type taskLocks struct {
	mu   sync.Mutex
	busy map[string]chan struct{} // by task ID; closed when the operation finishes
}

// do runs the operation after the task's earlier operations have finished. It skips the operation
// if ctx is cancelled first, because the caller's next operation may already have run.
func (t *taskLocks) do(ctx context.Context, id string, operation func() error) error {
	done := make(chan struct{})
	for {
		t.mu.Lock()
		previous, busy := t.busy[id]
		if !busy {
			t.busy[id] = done
			t.mu.Unlock()
			break
		}
		t.mu.Unlock()
		select {
		case <-previous:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() {
		t.mu.Lock()
		delete(t.busy, id)
		t.mu.Unlock()
		close(done)
	}()
	if err := ctx.Err(); err != nil {
		return err
	}
	return operation()
}
