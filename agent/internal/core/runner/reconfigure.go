package runner

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A task whose driver restarts in place applies a new config in three steps: the driver prefetches
// the image while the old task keeps serving, the allocation leaves service discovery for its
// shutdown delay, and the task restarts. Only the digest of the running config is stored. After an
// agent restart or a job revert, the process starts again by comparing digests.

// reconfiguration prepares the restart of a task in the background.
type reconfiguration struct {
	version uint64
	cancel  context.CancelFunc
	done    chan struct{}
	status  reconfigureStatus // guarded by task.mu
	seen    reconfigureStatus // last status that the task's goroutine has handled
}

type reconfigureStatus struct {
	progress        string
	failure         string // reason for a permanent failure
	draining, ready bool
}

// configDigest returns a digest of the task fields that a restart in place can change. It returns
// "" if the task's driver does not restart in place.
func configDigest(t *berthv1.Task) string {
	if !t.RestartsInPlace() {
		return ""
	}
	if t.IsInjected() {
		return berthv1.StableDigest(t.RestartFields())
	}
	parts := []any{t.GetConfig().AsMap()}
	if len(t.GetEnv()) > 0 {
		parts = append(parts, t.GetEnv())
	}
	// Unlike the protobuf encoding, this is stable across agent upgrades.
	data, _ := json.Marshal(parts) // AsMap returns only values that JSON can hold
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// reconfigure advances a running task toward its allocation's job version. It does not block.
func (t *task) reconfigure(ctx context.Context) {
	s := t.alloc.spec(t.name)
	if !s.task.RestartsInPlace() {
		return
	}
	version := s.alloc.GetJobVersion()
	running := t.rec.Phase == store.Running && t.rec.Restart == "" && !t.stepInput().stop
	if t.reconfiguring != nil && (!running || t.reconfiguring.version != version) {
		t.cancelReconfigure()
	}
	t.provenAt = time.Time{}
	switch {
	case !running:
		t.reconfigureWaiting(s)
	case t.rec.State.GetUpdate().GetAppliedVersion() == version:
	case t.reconfiguring != nil:
		t.followReconfigure()
	case t.rec.Config == "" || t.rec.Config == configDigest(s.task):
		t.rec.Config, t.unsaved = configDigest(s.task), true
		t.markApplied(s)
	default:
		t.rec.State.Update = &berthv1.TaskUpdate{AppliedVersion: t.rec.State.GetUpdate().GetAppliedVersion()}
		t.unsaved = true
		t.startReconfigure(ctx, s)
	}
}

// markApplied records that the task runs the config of s.
func (t *task) markApplied(s *spec) {
	if s.task.RestartsInPlace() && t.proven(s) {
		t.rec.State.Update = &berthv1.TaskUpdate{AppliedVersion: s.alloc.GetJobVersion()}
	}
}

// prepareAgain discards a task whose config changed between Prepare and Start.
func (t *task) prepareAgain() error {
	t.rec.Phase, t.rec.Restart = store.Exited, "the config changed before the task started"
	return t.commit("not started")
}

func (t *task) cancelReconfigure() {
	if t.reconfiguring != nil {
		t.reconfiguring.cancel()
		<-t.reconfiguring.done
		t.reconfiguring = nil
	}
}

func (t *task) startReconfigure(ctx context.Context, s *spec) {
	ctx, cancel := context.WithCancel(ctx)
	r := &reconfiguration{version: s.alloc.GetJobVersion(), cancel: cancel, done: make(chan struct{})}
	t.reconfiguring = r
	report := func(status reconfigureStatus) { t.updateAndWake(func() { r.status = status }) }
	dt, err := t.build()
	prepare := func() {
		if d, ok := drivers.As[drivers.Prefetcher](t.m.cfg.Driver(s.task.GetDriver()), drivers.CapPrefetch); ok && err == nil {
			err = prefetch(ctx, d, dt, func(progress string) { report(reconfigureStatus{progress: progress}) })
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			report(reconfigureStatus{failure: err.Error()})
			return
		}
		// Readiness depends on main tasks only, so a sidecar restarts without draining.
		wait, draining := s.task.GetShutdownDelay().AsDuration(), roleOf(s.task) == roleMain
		if draining {
			wait += s.group.GetShutdownDelay().AsDuration()
		}
		report(reconfigureStatus{draining: draining})
		if delay.Sleep(ctx, wait) == nil {
			report(reconfigureStatus{draining: draining, ready: true})
		}
	}
	go func() {
		defer close(r.done)
		_ = t.alloc.guard(prepare)
	}()
}

// followReconfigure copies the background status into the task's record.
func (t *task) followReconfigure() {
	r := t.reconfiguring
	t.mu.Lock()
	status := r.status
	t.mu.Unlock()
	if status == r.seen {
		return
	}
	r.seen = status
	update := t.rec.State.GetUpdate()
	update.Draining = status.draining
	switch {
	case status.progress != "":
		t.progress("updating", status.progress)
		return
	case status.failure != "":
		update.FailedVersion, update.Error = r.version, status.failure
		t.event("update failed", status.failure+"; the previous version keeps running")
	case status.ready:
		t.rec.Restart = fmt.Sprintf("updating to job version %d", r.version)
	}
	t.unsaved = true
}

// prefetch retries with backoff until it succeeds, fails permanently or is cancelled.
func prefetch(ctx context.Context, d drivers.Prefetcher, dt *drivers.Task, progress func(string)) error {
	backoff := delay.Doubling(firstRetry, maxRetry)
	for {
		err := d.Prefetch(ctx, dt, progress)
		if err == nil || ctx.Err() != nil || problem.Is(err, problem.Invalid) || problem.Is(err, problem.Unsupported) {
			return err
		}
		progress("retrying: " + err.Error())
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return ctx.Err()
		}
	}
}

// withUpdates adjusts the health input for restarts in place: the previous config's checks do not
// count for the new version, and a failed update makes that version unhealthy.
func (e healthInput) withUpdates(states map[string]*berthv1.TaskState) healthInput {
	for _, st := range states {
		if st.Behind(e.version) {
			e.run = ""
			e.ended = e.ended || st.GetUpdate().GetFailedVersion() == e.version
		}
	}
	return e
}
