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
	name := t.alloc.taskSpec(t.name).GetDriver()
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
	dt.ImageDigest = t.pinnedImage(s.task)
	if d := t.m.cfg.Driver(s.task.GetDriver()); d != nil && d.Info().Has(drivers.CapRootFS) {
		dt.KillSignal = s.task.GetKillSignal() // empty selects the image's stop signal
	}
	return dt, err
}

// specAfter returns the task's spec with the results of the given hooks.
func (t *task) specAfter(hooks []hook.Hook) *spec {
	s := t.alloc.spec(t.name)
	s.dirs = t.m.cfg.Layout.dirs(t.key)
	s.variables = variables{t.m.cfg.Catalog, s.alloc.GetNamespace()}
	s.peers = t.m.peersOf(s.alloc.GetNamespace(), s.task)
	t.mu.Lock()
	defer t.mu.Unlock()
	s.stopped = t.rec.Stopped
	s.setCPUs(t.sharedCPUs, t.rec.Phase != store.Running || t.standby.warming)
	if s.alloc.GetAssignment().GetBestEffort() != nil {
		s.bestEffort = &drivers.BestEffort{CPUMaxMilli: t.throttleMilli}
	}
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
	t.choosePower()
	config := configDigest(t.alloc.taskSpec(t.name))
	t.resetCrashesIf(t.rec.Config != config)
	t.rec.Config = config
	t.publish(false)
	if ready, err := t.hooks.setup(ctx, wakes, d); !ready {
		return err
	}
	dt, err := t.build()
	if err != nil {
		if t.giveUpStart(err.Error()) {
			return nil
		}
		return t.failStart("prepare", err)
	}
	if t.isIncoming() {
		return t.receive(ctx, wakes, d, dt)
	}
	opCtx, release := t.interruptible(ctx, wakes, true)
	report, stop := t.prepareProgress()
	err = d.Prepare(opCtx, dt, report)
	stop()
	interrupted := wasCancelled(opCtx, err)
	release()
	switch {
	case err != nil && (interrupted || t.awaitDriver(ctx, d, "prepare", err)):
		return nil
	case err != nil:
		return t.failStart("prepare", err)
	}
	if err := t.hooks.follow(ctx, d, func(f hook.Follower, in *hook.Task) error { return f.Prepared(ctx, in) }); err != nil {
		t.retryWithEvent(ctx, eventSetupFailed, "completing the preparation", err)
		return nil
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
	t.resetRetry()
	return t.m.fault("after save prepared")
}

// prepareProgress returns a function that publishes the driver's progress messages until stop is
// called.
func (t *task) prepareProgress() (report func(string), stop func()) {
	var mu sync.Mutex // a driver may report from any goroutine
	stopped, last := false, ""
	report = func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if stopped || text == last {
			return
		}
		last = text
		t.log.Debug("preparing", "progress", text)
		t.progress("preparing", text)
	}
	return report, func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
	}
}

func (t *task) start(ctx context.Context, wakes uint64) error {
	d, err := t.driver()
	if err != nil {
		return t.failStart("start", err)
	}
	if !t.hooks.active { // the agent was restarted after Prepare
		if ready, err := t.hooks.setup(ctx, wakes, d); !ready {
			return err
		}
	}
	t.mu.Lock()
	t.outdated = false // the task is built from the latest state
	t.mu.Unlock()
	built := t.alloc.spec(t.name) // no newer than dt
	dt, err := t.build()
	if err != nil {
		return t.failStart("start", err)
	}
	s := t.alloc.spec(t.name)
	if t.rec.Config != configDigest(s.task) {
		return t.prepareAgain()
	}
	if !t.acquireCPUs(ctx, exclusiveCPUs(formatLimits(dt))) {
		return nil
	}
	handle, err := d.Start(ctx, dt)
	if err != nil {
		if wasCancelled(ctx, err) || t.awaitDriver(ctx, d, "start", err) {
			return nil
		}
		return t.failStart("start", err)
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
	t.recordImage(handle)
	if t.rec.Stopped { // the driver's condition adds the event; an update releases the volumes that are gone
		t.updateAndWake(func() { t.outdated = true })
	} else {
		t.event("started", formatPID(handle))
	}
	t.recordArrival()
	t.markApplied(s)
	t.recordLiveUpdate(built, nil)
	t.resetCrashesIf(t.rec.Limits != "" && t.rec.Limits != formatLimits(dt))
	t.rec.Limits = formatLimits(dt)
	t.noteStandby(dt, true)
	t.attached = true
	t.downSinceBoot.Store(false)
	t.resetRetry()
	t.watchCondition(ctx, d)
	t.log.Info("task started", "driver", handle.Driver, "pid", handle.PID)
	return t.commit("started")
}

// failStart records that a task could not be prepared or started.
func (t *task) failStart(operation string, err error) error {
	reason := fmt.Sprintf("the driver could not %s the task: %v", operation, err)
	if problem.Is(err, problem.Invalid) || problem.Is(err, problem.Unsupported) {
		t.giveUpStart(reason)
	}
	t.recordExit(&drivers.Exit{Err: reason, At: time.Now()}, "driver error")
	return t.commit("not started")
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
	case err == nil && !t.rec.HostShutdown.IsZero():
		return t.recoverAfterShutdown(ctx, d, dt)
	case err == nil:
		t.attached = true
		t.downSinceBoot.Store(false)
		t.resetRetry()
		t.hooks.recover(ctx, d)
		t.rec.State.Phase, t.rec.State.Pid = berthv1.TaskState_started, uint32(max(0, t.rec.Handle.PID))
		t.event("recovered", "recovered after an agent restart, "+formatPID(t.rec.Handle))
		t.log.Info("task recovered", "pid", t.rec.Handle.PID)
		t.watchCondition(ctx, d)
		t.publish(false)
		return nil
	case wasCancelled(ctx, err):
		return nil
	case !problem.Is(err, problem.NotFound):
		t.retry(ctx, "recover", err)
		return nil
	}
	return t.recordLoss()
}

// recordLoss records the end of a run that has left no meaningful exit status.
func (t *task) recordLoss() error {
	if t.rec.Stopped { // it had no process to lose
		t.rec.Restart = reasonStoppedLost
		t.recordExit(&drivers.Exit{At: time.Now()}, berthv1.EventExited)
		return t.commit("gone")
	}
	exit := &drivers.Exit{Err: "disappeared while the agent was down", At: time.Now()}
	if !t.rec.HostShutdown.IsZero() {
		exit.Err, t.rec.Restart = "stopped by a host shutdown", reasonHostShutdown
	} else if t.m.cfg.Rebooted {
		exit.Err = "lost in a host reboot"
		t.rec.Restart = "the host was rebooted" // not a failure of the task
	}
	if t.alloc.restartsWithGang() {
		t.rec.GiveUp = reasonGangRestarts
	}
	t.recordExit(exit, "lost")
	return t.commit("gone")
}

// wait returns when the task has exited or another operation is needed.
func (t *task) wait(ctx context.Context, wakes uint64, s stepInput) error {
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
		t.resetRetry()
		t.recordEnd(exit)
		return t.commit("exited")
	case problem.Is(err, problem.NotFound):
		t.recordExit(&drivers.Exit{Err: "the driver lost the task: " + err.Error(), At: time.Now()}, "lost")
		return t.commit("exited")
	case interrupted:
		return nil
	}
	// The driver has lost track of the task, for example after a plugin restart. Recover the task.
	t.attached, t.stopped = false, false
	t.retry(ctx, "wait", err)
	return nil
}

// waitContext returns a context that expires when the next timed action is due, or when storing
// the record must be retried.
func (t *task) waitContext(ctx context.Context, s stepInput) (context.Context, context.CancelFunc) {
	if at := s.nextDeadline(); !at.IsZero() {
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
	if !t.drain(ctx) {
		return nil
	}
	dt, _ := t.build()
	t.prepareStop(ctx, d, dt)
	stopCtx, release := t.stopContext(ctx, dt)
	defer release()
	if t.rec.Restart == "" && t.rec.Unhealthy == "" && t.failures == 0 {
		t.mu.Lock()
		reason := t.stopReason
		t.mu.Unlock()
		t.event("killing", formatKill(dt, reason))
		t.publish(false)
	}
	err = d.Stop(stopCtx, dt.ID, dt.KillSignal, dt.KillTimeout)
	if err != nil && !problem.Is(err, problem.NotFound) {
		if !wasCancelled(stopCtx, err) {
			t.retry(ctx, "stop", err)
		}
		return nil
	}
	t.stopped = true
	t.resetRetry()
	return nil
}

// remove cleans up through the driver, and then decides whether to restart the task.
func (t *task) remove(ctx context.Context) error {
	if d, err := t.driver(); err == nil {
		dt, _ := t.build()
		if err := d.Remove(ctx, dt, t.rec.Handle); err != nil {
			if !wasCancelled(ctx, err) {
				t.retry(ctx, "remove", err)
			}
			return nil
		}
	}
	t.m.cpuOwners.set(t, topology.CPUSet{})
	if err := t.m.fault("removed"); err != nil {
		return err
	}
	if err := t.m.cfg.Layout.dropHandle(t.key); err != nil {
		t.log.Warn("cannot delete the backup copy of the task's handle", "error", err)
	}
	s := t.stepInput()
	decision := decideRestart(t.rec, t.alloc.restartPolicy(t.name), s.stop || t.alloc.isStopping(t.name), s.now)
	if !decision.restart {
		if decision.failed {
			t.rec.GiveUp = decision.reason // keeps the verdict while teardown is retried
		}
		if err := t.alloc.release(ctx, t.name); err != nil {
			if ctx.Err() == nil {
				t.retryWithEvent(ctx, eventTeardownFailed, "teardown", err)
			}
			return nil
		}
		t.hooks.discard()
	}
	t.applyDecision(decision, s.now)
	if t.rec.Phase == store.Dead {
		if err := t.m.cfg.Layout.dropSecrets(t.key); err != nil {
			t.log.Warn("cannot delete the task's secrets directory", "error", err)
		}
	}
	t.resetRetry()
	return t.commit("removed")
}

func (t *task) applyDecision(decision restartDecision, now time.Time) {
	st := t.rec.State
	t.rec.Handle, st.Pid = nil, 0
	if decision.restart {
		if decision.counts {
			keep := recentRestarts(t.rec.Restarts, t.alloc.restartPolicy(t.name).interval, now)
			t.rec.Restarts = append(keep, now)
		}
		t.recordRestart(decision.counts)
		t.rec.Phase, t.rec.NotBefore, t.rec.Exit, t.rec.Restart, t.rec.Unhealthy = store.Waiting, decision.at, nil, "", ""
		st.Phase = berthv1.TaskState_waiting
		if isPowerChange(decision.reason) {
			t.event("power", decision.reason)
			return
		}
		st.Restarts++
		text := "now"
		if d := decision.at.Sub(now); d > 0 {
			text = "in " + d.Round(time.Millisecond).String()
		}
		if decision.reason != "" {
			text += ": " + decision.reason
		}
		t.event("restarting", text)
		return
	}
	t.rec.Phase, st.Phase, st.Failed = store.Dead, berthv1.TaskState_dead, decision.failed
	t.rec.Interrupted = t.alloc.recordInterruption(t.name)
	st.FinishTime = timestamppb.New(now)
	if t.rec.Exit != nil && !t.rec.Exit.At.IsZero() {
		st.FinishTime = timestamppb.New(t.rec.Exit.At)
	}
	if decision.failed {
		t.event("failed", decision.reason)
		t.log.Warn("task failed permanently", "message", decision.reason)
	}
}

func formatPID(h *drivers.Handle) string {
	if h.PID > 0 {
		return fmt.Sprintf("pid %d", h.PID)
	}
	return "no PID"
}

func formatKill(dt *drivers.Task, reason string) string {
	text := fmt.Sprintf("sending %s, then SIGKILL after %s", cmp.Or(dt.KillSignal, "the image's stop signal"), dt.KillTimeout)
	if reason != "" {
		text = reason + ": " + text
	}
	return text
}
