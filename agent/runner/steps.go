package runner

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/hook"
	"github.com/berthd/berth/agent/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/topology"
)

// driver returns the task's driver.
func (t *task) driver() (drivers.Driver, error) {
	name := t.alloc.taskSpec(t.def).GetDriver()
	if d := t.m.cfg.Driver(name); d != nil {
		return d, nil
	}
	return nil, problem.New(problem.Unavailable, name, "this node has no driver %q", name).
		WithRemedy("constrain the job to nodes that have it (attribute driver.%s)", name)
}

// build returns the driver task for the current desired state.
func (t *task) build() (*drivers.Task, error) {
	s := t.specAfter(t.m.hooks)
	dt, err := s.build()
	if d := t.m.cfg.Driver(s.task.GetDriver()); d != nil && d.Info().Has(drivers.CapRootFS) {
		dt.KillSignal = s.task.GetKillSignal() // empty selects the image's stop signal
	}
	return dt, err
}

// specAfter returns the task's spec with the results of the given hooks.
func (t *task) specAfter(hooks []hook.Hook) *spec {
	s := t.alloc.spec(t.def)
	s.dirs = t.m.cfg.Layout.dirs(t.key)
	s.variables = variables{t.m.cfg.Catalog, s.alloc.GetNamespace()}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.shared = t.shared
	for _, h := range hooks {
		s.setup.Merge(t.rec.Setup[h.Name()])
	}
	return s
}

func (t *task) prepare(ctx context.Context, wakes uint64) error {
	d, err := t.driver()
	if err != nil {
		t.rec.GiveUp = err.Error()
		return nil
	}
	t.rec.State.Phase = berthv1.TaskState_preparing
	t.rec.Config = configDigest(t.alloc.taskSpec(t.def))
	t.publish(false)
	if ready, err := t.hooks.setup(ctx, wakes, d); !ready {
		return err
	}
	dt, err := t.build()
	if err != nil {
		t.rec.GiveUp = err.Error()
		return nil
	}
	if t.incoming() {
		return t.receive(ctx, wakes, d, dt)
	}
	opCtx, release := t.interruptible(ctx, wakes, true)
	told, heard := t.preparing()
	err = d.Prepare(opCtx, dt, told)
	heard()
	interrupted := stoppedBy(opCtx, err)
	release()
	switch {
	case err != nil && interrupted:
		return nil
	case err != nil:
		return t.cannot("prepare", err)
	}
	if err := t.m.fault("before save prepared"); err != nil {
		return err
	}
	t.rec.Phase = store.Starting
	if err := t.save("prepared"); err != nil {
		// Never start a task whose record could not be stored.
		t.rec.Phase = store.Waiting
		t.retry(ctx, "storing the task's state", err)
		return nil
	}
	t.unsaved = false
	t.succeeded()
	return t.m.fault("after save prepared")
}

// preparing publishes the driver's progress messages until heard is called.
func (t *task) preparing() (told func(string), heard func()) {
	var mu sync.Mutex // a driver may report from any goroutine
	over, last := false, ""
	told = func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if over || text == last {
			return
		}
		last = text
		t.log.Debug("preparing", "progress", text)
		t.progress("preparing", text)
	}
	return told, func() {
		mu.Lock()
		defer mu.Unlock()
		over = true
	}
}

func (t *task) start(ctx context.Context, wakes uint64) error {
	d, err := t.driver()
	if err != nil {
		return t.cannot("start", err)
	}
	if !t.hooks.active { // the agent was restarted after Prepare
		if ready, err := t.hooks.setup(ctx, wakes, d); !ready {
			return err
		}
	}
	t.mu.Lock()
	t.outdated = false // the task is built from the latest state
	t.mu.Unlock()
	dt, err := t.build()
	if err != nil {
		return t.cannot("start", err)
	}
	s := t.alloc.spec(t.def)
	if t.rec.Config != configDigest(s.task) {
		return t.prepareAgain()
	}
	if !t.takeCPUs(ctx, ownCPUs(formatLimits(dt))) {
		return nil
	}
	handle, err := d.Start(ctx, dt)
	if err != nil {
		if stoppedBy(ctx, err) {
			return nil
		}
		return t.cannot("start", err)
	}
	if err := t.m.fault("started"); err != nil {
		return err
	}
	if err := t.m.cfg.Layout.writeHandle(t.key, handle); err != nil {
		t.log.Warn("cannot write the backup copy of the task's handle", "error", err)
	}
	t.rec.Phase, t.rec.Handle = store.Running, handle
	st := t.rec.State
	st.Phase, st.Pid = berthv1.TaskState_started, uint32(max(0, handle.PID))
	st.StartTime, st.FinishTime = timestamppb.New(handle.StartedAt), nil
	if handle.StartedAt.IsZero() {
		st.StartTime = timestamppb.Now()
	}
	t.event("started", formatPID(handle))
	t.recordArrival()
	t.applied(s)
	t.rec.Limits = formatLimits(dt)
	t.attached = true
	t.succeeded()
	t.watchCondition(ctx, d)
	t.log.Info("task started", "driver", handle.Driver, "pid", handle.PID)
	return t.settle("started")
}

// cannot records that a task could not be prepared or started.
func (t *task) cannot(what string, err error) error {
	why := fmt.Sprintf("the driver could not %s the task: %v", what, err)
	if problem.Is(err, problem.Invalid) || problem.Is(err, problem.Unsupported) {
		t.rec.GiveUp = why // not retryable
	}
	t.ended(&drivers.Exit{Err: why, At: time.Now()}, "driver error")
	return t.settle("not started")
}

func (t *task) recover(ctx context.Context) error {
	d, err := t.driver()
	if err != nil {
		t.retry(ctx, "recover", err)
		return nil
	}
	dt, _ := t.build() // unresolved values do not matter to a running task
	err = d.Recover(ctx, dt, t.rec.Handle)
	switch {
	case err == nil:
		t.attached = true
		t.succeeded()
		t.hooks.recover(ctx, d)
		t.rec.State.Phase, t.rec.State.Pid = berthv1.TaskState_started, uint32(max(0, t.rec.Handle.PID))
		t.event("recovered", "recovered after an agent restart, "+formatPID(t.rec.Handle))
		t.log.Info("task recovered", "pid", t.rec.Handle.PID)
		t.watchCondition(ctx, d)
		t.publish(false)
		return nil
	case stoppedBy(ctx, err):
		return nil
	case !problem.Is(err, problem.NotFound):
		t.retry(ctx, "recover", err)
		return nil
	}
	exit := &drivers.Exit{Err: "disappeared while the agent was down", At: time.Now()}
	if t.m.cfg.Rebooted {
		exit.Err = "lost in a host reboot"
		t.rec.Restart = "the host was rebooted" // not a failure of the task
	}
	t.ended(exit, "lost")
	return t.settle("gone")
}

// wait returns when the task has exited or another operation is needed.
func (t *task) wait(ctx context.Context, wakes uint64, s situation) error {
	d, err := t.driver()
	if err != nil {
		t.attached = false
		return nil
	}
	waitCtx, cancel := t.waitContext(ctx, s)
	defer cancel()
	opCtx, release := t.interruptible(waitCtx, wakes, false)
	exit, err := d.Wait(opCtx, taskID(t.key.Alloc, t.key.Task))
	interrupted := opCtx.Err() != nil
	release()
	switch {
	case err == nil:
		t.succeeded()
		t.ended(exit, "exited")
		return t.settle("exited")
	case problem.Is(err, problem.NotFound):
		t.ended(&drivers.Exit{Err: "the driver lost the task: " + err.Error(), At: time.Now()}, "lost")
		return t.settle("exited")
	case interrupted:
		return nil
	}
	// The driver has lost track, for example after a plugin restart. Recover the task.
	t.attached, t.stopped = false, false
	t.retry(ctx, "wait", err)
	return nil
}

// waitContext returns a context that expires when the next timed action is due, or when storing
// the record must be retried.
func (t *task) waitContext(ctx context.Context, s situation) (context.Context, context.CancelFunc) {
	if at := s.until(); !at.IsZero() {
		return context.WithTimeout(ctx, t.waitTimeout(at.Sub(s.now)))
	}
	if t.unsaved {
		return context.WithTimeout(ctx, saveRetry)
	}
	return context.WithCancel(ctx)
}

func (t *task) doStop(ctx context.Context) error {
	d, err := t.driver()
	if err != nil {
		t.retry(ctx, "stop", err)
		return nil
	}
	dt, _ := t.build()
	if t.rec.Restart == "" && t.rec.Unhealthy == "" && t.failures == 0 {
		t.mu.Lock()
		why := t.stopWhy
		t.mu.Unlock()
		t.event("killing", formatKill(dt, why))
		t.publish(false)
	}
	err = d.Stop(ctx, dt.ID, dt.KillSignal, dt.KillTimeout)
	if err != nil && !problem.Is(err, problem.NotFound) {
		if !stoppedBy(ctx, err) {
			t.retry(ctx, "stop", err)
		}
		return nil
	}
	t.stopped = true
	t.succeeded()
	return nil
}

// remove cleans up through the driver, and then decides whether to restart the task.
func (t *task) remove(ctx context.Context) error {
	if d, err := t.driver(); err == nil {
		dt, _ := t.build()
		if err := d.Remove(ctx, dt, t.rec.Handle); err != nil {
			if !stoppedBy(ctx, err) {
				t.retry(ctx, "remove", err)
			}
			return nil
		}
	}
	t.m.owners.has(t, topology.CPUSet{})
	if err := t.m.fault("removed"); err != nil {
		return err
	}
	if err := t.m.cfg.Layout.dropHandle(t.key); err != nil {
		t.log.Warn("cannot delete the backup copy of the task's handle", "error", err)
	}
	s := t.situation()
	v := decideRestart(t.rec, t.alloc.policy(t.def), s.stop || t.alloc.stopping(t.def), s.now)
	if !v.again {
		if v.failed {
			t.rec.GiveUp = v.why // keeps the verdict while teardown is retried
		}
		if err := t.alloc.release(ctx, t.def); err != nil {
			if ctx.Err() == nil {
				t.tryAgain(ctx, eventTeardownFailed, "teardown", err)
			}
			return nil
		}
		t.hooks.discard()
	}
	t.conclude(v, s.now)
	if t.rec.Phase == store.Dead {
		if err := t.m.cfg.Layout.dropSecrets(t.key); err != nil {
			t.log.Warn("cannot delete the task's secrets directory", "error", err)
		}
	}
	t.succeeded()
	return t.settle("removed")
}

func (t *task) conclude(v verdict, now time.Time) {
	st := t.rec.State
	t.rec.Handle, st.Pid = nil, 0
	if v.again {
		if v.counts {
			keep := recentRestarts(t.rec.Restarts, t.alloc.policy(t.def).interval, now)
			t.rec.Restarts = append(keep, now)
		}
		t.rec.Phase, t.rec.NotBefore, t.rec.Exit, t.rec.Restart, t.rec.Unhealthy = store.Waiting, v.at, nil, "", ""
		st.Phase = berthv1.TaskState_waiting
		st.Restarts++
		text := "now"
		if d := v.at.Sub(now); d > 0 {
			text = "in " + d.Round(time.Millisecond).String()
		}
		if v.why != "" {
			text += ": " + v.why
		}
		t.event("restarting", text)
		return
	}
	t.rec.Phase, st.Phase, st.Failed = store.Dead, berthv1.TaskState_dead, v.failed
	st.FinishTime = timestamppb.New(now)
	if t.rec.Exit != nil && !t.rec.Exit.At.IsZero() {
		st.FinishTime = timestamppb.New(t.rec.Exit.At)
	}
	if v.failed {
		t.event("failed", v.why)
		t.log.Warn("task failed permanently", "why", v.why)
	}
}

func formatPID(h *drivers.Handle) string {
	if h.PID > 0 {
		return fmt.Sprintf("pid %d", h.PID)
	}
	return "no process of its own"
}

func formatKill(dt *drivers.Task, why string) string {
	text := fmt.Sprintf("%s, and after %s SIGKILL", cmp.Or(dt.KillSignal, "the image's stop signal"), dt.KillTimeout)
	if why != "" {
		text = why + ": " + text
	}
	return text
}
