package runner

import (
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An injected task restarts in place with any driver (reconfigure.go). The job's owner did not write
// the new config, so a bad one must neither spread nor stop the job's own tasks. The task therefore
// counts as updated only after it has run for a while, and a failed start is always retried.

// proven reports whether a running task's config counts as applied. If not, it sets t.provenAt.
func (t *task) proven(s *spec) bool {
	if !s.task.IsInjected() {
		return true
	}
	at := t.rec.State.GetStartTime().AsTime().Add(s.task.GetInjected().GetMinHealthyTime().AsDuration())
	if t.rec.Proven != "" && t.rec.Proven != t.rec.Config && time.Now().Before(at) {
		t.provenAt = at
		return false
	}
	t.rec.Proven = t.rec.Config
	return true
}

// reconfigureWaiting applies a new job version to an injected task that waits for a restart.
func (t *task) reconfigureWaiting(s *spec) {
	if !s.task.IsInjected() || t.rec.Phase != store.Waiting || t.rec.NotBefore.IsZero() {
		return
	}
	switch config := configDigest(s.task); {
	case config != t.rec.Config: // the new config may fix the crashes
		t.rec.NotBefore, t.rec.Restarts, t.unsaved = time.Time{}, nil, true
	case config == t.rec.Proven && t.rec.State.Behind(s.alloc.GetJobVersion()): // its crashes must not delay the job's own update
		t.markApplied(s)
		t.unsaved = true
	}
}

// interruptIfChanged cancels the current operation of an injected task whose config differs from
// before. That operation may wait forever, such as a template for a variable that does not exist.
func (t *task) interruptIfChanged(before *berthv1.Task) {
	if now := t.alloc.taskSpec(t.name); now.IsInjected() && now.NeedsRestart(before) {
		t.updateAndWake(func() {
			if t.cancel != nil {
				t.cancel()
			}
		})
	}
}

// giveUpStart fails the task permanently, after an error that a retry cannot fix. It spares an
// injected sidecar that has run before, because a revert can fix that one, and reports whether it failed the task.
func (t *task) giveUpStart(reason string) bool {
	if t.rec.Proven != "" && roleOf(t.alloc.taskSpec(t.name)).sidecar() && t.alloc.restartPolicy(t.name).delayMode {
		return false
	}
	t.rec.GiveUp = reason
	return true
}
