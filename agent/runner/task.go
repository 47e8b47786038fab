package runner

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxEvents bounds TaskState.events.
	maxEvents = 10
	// saveRetry is the delay before retrying to store a record.
	saveRetry = 10 * time.Second
	// A failed driver operation is retried after retryMin, doubling up to retryMax.
	retryMin = time.Second
	retryMax = 30 * time.Second
)

// task is one task of an allocation. Only its goroutine (run) accesses rec and the adjacent
// fields. mu guards the rest.
type task struct {
	m     *Manager
	alloc *alloc
	def   string // name in the group
	key   store.TaskKey
	log   *slog.Logger

	rec        *store.Task
	attached   bool
	stopped    bool
	unsaved    bool           // rec is newer than what is stored
	failures   int            // consecutive failures of the same operation
	backoff    *delay.Backoff // the delay before the next attempt
	lastReason string
	asked      time.Time // when it began to wait for its CPUs, or zero

	hooks          taskHooks
	pending        *reconfiguration // nil unless a restart in place is being prepared
	tries          int              // attempts to receive the task from another node
	arrived        *arrival         // nil unless the task has just migrated to this node
	conditionWatch *conditionWatch  // nil unless the task is running and its driver reports conditions

	mu       sync.Mutex
	hold     bool // the group does not allow it to start yet
	stop     bool
	stopWhy  string
	stopAt   time.Time // end of the shutdown_delay
	told     stopTimes
	giveUp   string
	restart  string
	ill      livenessFailure
	outdated bool
	updateAt time.Time // earliest time to retry an update
	// conditions are driver reports that are not yet in the record.
	conditions []drivers.Condition
	departs    *departure // pending migration, or nil
	shared     string
	wakes      uint64             // counts wake-ups, so that none is missed
	cancel     context.CancelFunc // cancels the current operation; nil if it cannot be cancelled
	patient    bool               // only a stop cancels the current operation
	wake       chan struct{}
	done       chan struct{} // closed when the goroutine has returned
}

func newTask(a *alloc, name string, rec *store.Task) *task {
	t := &task{
		m: a.m, alloc: a, def: name, key: store.TaskKey{Alloc: a.id, Task: name},
		log: a.m.log.With("alloc", a.id, "task", name), rec: rec,
		wake: make(chan struct{}, 1), done: make(chan struct{}),
		backoff: delay.Doubling(retryMin, retryMax),
	}
	if rec != nil {
		t.told = stopTimes{rec.GroupStop, rec.Stop}
	}
	if rec == nil {
		t.rec = t.firstRecord()
	} else if rec.Phase == store.Starting && a.m.cfg.Rebooted {
		// The results of Prepare may not have survived the reboot.
		t.rec.Phase = store.Waiting
	}
	if t.rec.Phase == store.Dead {
		a.hooks.finish(name)
	}
	if t.rec.Phase == store.Running {
		t.outdated = true // the driver may not have received the latest assignment
		a.m.owners.has(t, ownCPUs(t.rec.Limits))
	}
	if p := policyFor(a.job, a.group, findTask(a.group, name)); time.Until(t.rec.NotBefore) > p.maxDelay+p.interval {
		t.rec.NotBefore = time.Time{} // the clock went back while the agent was down
	}
	return t
}

// firstRecord returns the record of a task that is not in the store: a new task, or one whose
// store was lost.
func (t *task) firstRecord() *store.Task {
	rec := &store.Task{Phase: store.Waiting, State: &berthv1.TaskState{Task: t.def}}
	if h := t.m.cfg.Layout.readHandle(t.key); h != nil {
		rec.Phase, rec.Handle = store.Running, h
		rec.State.Phase = berthv1.TaskState_started
		rec.State.StartTime = timestamppb.New(h.StartedAt)
		return rec
	}
	if t.alloc.cur.Ended() {
		rec.Phase = store.Dead
		for _, st := range t.alloc.cur.GetTasks() {
			if st.GetTask() == t.def {
				rec.State = proto.CloneOf(st)
			}
		}
		rec.State.Phase = berthv1.TaskState_dead
		return rec
	}
	rec.State.Events = []*berthv1.TaskEvent{{Type: "received", Message: "assigned to this node", Time: timestamppb.Now()}}
	return rec
}

// run steps the task until it is dead or ctx is cancelled. Cancellation leaves the workload
// running.
func (t *task) run(ctx context.Context) {
	defer close(t.done)
	defer t.unwatchCondition()
	defer t.cancelReconfigure()
	hookCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	t.hooks.t, t.hooks.ctx = t, hookCtx
	for ctx.Err() == nil {
		wakes := t.takeOrders()
		t.reconfigure(ctx)
		if t.unsaved {
			t.unsaved = t.save("retry") != nil
		}
		if t.rec.Phase == store.Dead && !t.unsaved {
			return
		}
		if err := t.step(ctx, wakes); err != nil {
			return // a failpoint: the agent "crashes" here
		}
	}
}

// order changes the task's desired state and wakes it.
func (t *task) order(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	t.wakes++
	if t.cancel != nil && (!t.patient || t.stop || t.giveUp != "") {
		t.cancel()
	}
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// follow applies the group's directive. A stop is irreversible, and takes effect after delay.
func (t *task) follow(d directive, delay time.Duration) {
	t.mu.Lock()
	same := t.hold == d.hold && (t.stop || d.stop == "")
	t.mu.Unlock()
	if same {
		return
	}
	t.order(func() {
		t.hold = d.hold
		if d.stop != "" && !t.stop {
			t.stop, t.stopWhy, t.stopAt = true, d.stop, time.Now()
			if delay > 0 {
				t.told.own = notAfter(t.told.own, t.stopAt)
				t.stopAt = t.told.own.Add(delay)
			}
		}
	})
}

// stopTimes records when the group and the task were ordered to stop, or zero.
type stopTimes struct{ group, own time.Time }

// notAfter returns a stored start time, or now if it is unset or in the future.
func notAfter(began, now time.Time) time.Time {
	if began.IsZero() || began.After(now) {
		return now
	}
	return began
}

// livenessFailure is a failed liveness check.
type livenessFailure struct {
	why string
	of  time.Time // start time of the run that failed the check
}

// failLiveness stops the task and applies its restart policy as for a failure.
func (t *task) failLiveness(why string, of time.Time) {
	t.order(func() { t.ill = livenessFailure{why, of} })
}

// takeOrders moves pending orders into the record and returns the wake-up count. A later order,
// even one that arrives while the record is stored, interrupts the next operation.
func (t *task) takeOrders() uint64 {
	t.mu.Lock()
	restart, giveUp, stop, ill, told, wakes := t.restart, t.giveUp, t.stop, t.ill, t.told, t.wakes
	t.restart, t.giveUp, t.ill = "", "", livenessFailure{}
	t.mu.Unlock()
	if !told.group.Equal(t.rec.GroupStop) || !told.own.Equal(t.rec.Stop) {
		t.rec.GroupStop, t.rec.Stop = told.group, told.own
		t.unsaved = true
	}
	switch {
	case giveUp != "" && t.rec.GiveUp == "" && t.rec.Phase != store.Dead:
		t.rec.GiveUp = giveUp
		t.event("killing", giveUp)
		t.unsaved = true
	case restart != "" && !stop && (t.rec.Phase == store.Running || t.rec.Phase == store.Exited):
		t.rec.Restart = restart
		t.event("restart ordered", restart)
		t.unsaved = true
	case ill.why != "" && !stop && t.rec.Phase == store.Running && t.rec.Unhealthy == "" && ill.of.Equal(t.rec.State.GetStartTime().AsTime()):
		t.rec.Unhealthy = ill.why
		t.event("unhealthy", ill.why)
		t.unsaved = true
	case restart != "" && t.rec.Phase == store.Waiting:
		t.rec.NotBefore = time.Time{}
	}
	t.takeConditions()
	return wakes
}

func (t *task) situation() situation {
	t.mu.Lock()
	defer t.mu.Unlock()
	return situation{
		rec: t.rec, hold: t.hold, stop: t.stop, stopAt: t.stopAt,
		attached: t.attached, stopped: t.stopped, outdated: t.outdated, updateAt: t.updateAt,
		changed: t.hooks.woken, renderAt: t.hooks.refreshAt, departs: t.departs != nil, now: time.Now(),
	}
}

// step performs the next operation. wakes is the result of takeOrders. Only a failpoint causes an
// error.
func (t *task) step(ctx context.Context, wakes uint64) error {
	s := t.situation()
	o := next(s)
	if err := t.m.fault(string(o)); err != nil {
		return err
	}
	if s.departs && o != opDepart {
		t.refuse()
	}
	switch o {
	case opSleep:
		t.sleep(ctx, time.Until(t.rec.NotBefore))
	case opHold:
		t.sleep(ctx, t.waitTimeout(housekeepingPeriod))
	case opPrepare:
		return t.prepare(ctx, wakes)
	case opStart:
		return t.start(ctx, wakes)
	case opRecover:
		return t.recover(ctx)
	case opUpdate:
		return t.update(ctx, wakes)
	case opRender:
		return t.hooks.refresh(ctx)
	case opDepart:
		return t.depart(ctx, wakes)
	case opWait:
		return t.wait(ctx, wakes, s)
	case opStop:
		return t.doStop(ctx)
	case opRemove:
		return t.remove(ctx)
	default:
		t.sleep(ctx, saveRetry)
	}
	return nil
}

// sleep waits for a wake-up, for at most d.
func (t *task) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-t.wake:
	case <-timer.C:
	}
}

// waitTimeout returns the timeout for an open-ended wait: d, or less while the record is unsaved.
func (t *task) waitTimeout(d time.Duration) time.Duration {
	if t.unsaved {
		return min(d, saveRetry)
	}
	return d
}

// interruptible returns a context that a new order cancels, or if patient is set, only a stop.
// wakes is the count at which the operation was chosen.
func (t *task) interruptible(ctx context.Context, wakes uint64, patient bool) (context.Context, func()) {
	opCtx, cancel := context.WithCancel(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cancel, t.patient = cancel, patient
	if t.wakes != wakes && (!patient || t.stop || t.giveUp != "") {
		cancel()
	}
	return opCtx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.cancel = nil
		cancel()
	}
}

// retry reports a failed operation and waits before the next attempt.
func (t *task) retry(ctx context.Context, what string, err error) {
	t.tryAgain(ctx, "driver error", what, err)
}

// tryAgain is retry with a custom event type.
func (t *task) tryAgain(ctx context.Context, kind, what string, err error) {
	d := t.backoff.NextBackOff()
	t.failures++
	if why := what + ": " + err.Error(); why != t.lastReason {
		t.lastReason = why
		t.log.Warn("a task operation failed; retrying", "operation", what, "error", err, "in", d)
		t.event(kind, why)
		t.publish(false)
	}
	t.sleep(ctx, d)
}

func (t *task) succeeded() {
	t.failures, t.lastReason = 0, ""
	t.backoff.Reset()
}

// event adds an event to the task's state.
func (t *task) event(kind, message string) *berthv1.TaskEvent {
	e := &berthv1.TaskEvent{Type: kind, Message: message, Time: timestamppb.Now()}
	events := append(t.rec.State.Events, e)
	t.rec.State.Events = events[max(0, len(events)-maxEvents):]
	return e
}

// progress keeps one event of a kind up to date, so that it does not push others out.
func (t *task) progress(kind, message string) {
	if n := len(t.rec.State.Events); n > 0 && t.rec.State.Events[n-1].GetType() == kind {
		t.rec.State.Events = t.rec.State.Events[:n-1]
	}
	t.event(kind, message)
	t.publish(false)
}

// publish passes the task's state to its allocation, which reports it to the servers.
func (t *task) publish(urgent bool) { t.alloc.publish(proto.CloneOf(t.rec.State), urgent) }

// save publishes and stores the record.
func (t *task) save(point string) error {
	t.publish(t.rec.Phase == store.Running || t.rec.Phase == store.Dead)
	err := t.m.cfg.Store.SaveTask(t.key, t.rec, t.alloc.report)
	if err != nil {
		t.log.Error("cannot store a task's state; continuing and retrying", "at", point, "error", err)
	}
	return err
}

// settle stores a step that was already taken. A failed write is retried later.
func (t *task) settle(point string) error {
	if err := t.m.fault("before save " + point); err != nil {
		return err
	}
	t.unsaved = t.save(point) != nil
	return t.m.fault("after save " + point)
}

// ended records that the task has exited or could not be started.
func (t *task) ended(exit *drivers.Exit, kind string) {
	t.rec.Phase, t.rec.Exit = store.Exited, exit
	e := t.event(kind, describe(exit))
	e.ExitCode, e.Signal, e.OomKilled = int32(exit.Code), uint32(exit.Signal), exit.OOMKilled
	t.attached, t.stopped = false, false
	t.unwatchCondition()
	t.rec.State.Condition, t.rec.State.Guest, t.rec.State.Stays = "", nil, nil
	t.log.Info("task exited", "status", describe(exit))
}

// stoppedBy reports whether an operation was cancelled by an order or by the agent's shutdown.
func stoppedBy(ctx context.Context, err error) bool {
	return ctx.Err() != nil && (errors.Is(err, ctx.Err()) || problem.Is(err, problem.Canceled) || problem.Is(err, problem.Timeout))
}
