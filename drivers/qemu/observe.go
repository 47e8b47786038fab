package qemu

import (
	"bytes"
	"context"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cloudinit"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qga"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// watchers holds a VM's condition and notifies observers of changes.
type watchers struct {
	mu        sync.Mutex
	current   drivers.Condition
	observers map[*watcher]bool
	// pending is an event for the next observer.
	pending string
}

// watcher is one observer.
type watcher struct {
	queue  []drivers.Condition // not yet delivered
	notify chan struct{}
}

// maxQueued limits an observer's queue. The oldest update is dropped first.
const maxQueued = 64

// newWatchers derives the initial condition from the record. If ready is set, the VM counts as
// ready as soon as it runs.
func newWatchers(r *record, ready bool) *watchers {
	w := &watchers{observers: map[*watcher]bool{}}
	w.current.Ready = ready
	w.current.State = stateRunning
	switch {
	case r.Phase == phaseStopped:
		w.current.State, w.current.Stays = berthv1.ConditionStopped, errStopped()
	case r.Phase == phaseSuspended:
		w.current.State, w.current.Stays = stateSuspended, errSuspended()
	case r.Paused:
		w.current.State = statePaused
	}
	return w
}

// change modifies the condition, and notifies observers if it differs or event is not empty.
func (w *watchers) change(event string, change func(*drivers.Condition)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.current
	change(&w.current)
	n := w.current
	if event == "" && before.State == n.State && before.Ready == n.Ready && before.Hostname == n.Hostname &&
		before.OS == n.OS && slices.Equal(before.Addresses, n.Addresses) && proto.Equal(before.Stays.Proto(), n.Stays.Proto()) &&
		proto.Equal(before.Hardware, n.Hardware) {
		return
	}
	n.Event = event
	for observer := range w.observers {
		observer.queue = append(observer.queue, n)
		observer.queue = observer.queue[max(0, len(observer.queue)-maxQueued):]
		wake.Signal(observer.notify)
	}
}

func (w *watchers) setState(state, event string) {
	w.change(event, func(c *drivers.Condition) {
		// A panicked VM is also paused; keep the more specific state.
		if !(state == statePaused && c.State == statePanicked) {
			c.State = state
		}
		if state == stateSuspended {
			c.Stays = errSuspended()
		}
	})
}

// fail reports once that the VM cannot continue without intervention.
func (w *watchers) fail(reason string) { w.enter(stateFailing, reason) }

// enter is like setState, but does nothing if the VM already has the state.
func (w *watchers) enter(state, reason string) {
	w.mu.Lock()
	entered := w.current.State == state
	w.mu.Unlock()
	if !entered {
		w.setState(state, reason)
	}
}

func (w *watchers) emit(event string) { w.change(event, func(*drivers.Condition) {}) }

// queueEvent is like emit, but keeps the event if the first observer has yet to attach, as when the task starts.
func (w *watchers) queueEvent(event string) {
	w.mu.Lock()
	observed := len(w.observers) > 0
	if !observed {
		w.pending = strings.TrimPrefix(w.pending+"; "+event, "; ")
	}
	w.mu.Unlock()
	if observed {
		w.emit(event)
	}
}

// Observe implements drivers.Observer.
func (d *Driver) Observe(ctx context.Context, id string, notify func(drivers.Condition)) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	if err := t.checkNotExited(); err != nil {
		return err
	}
	w, observer := t.watchers, &watcher{notify: make(chan struct{}, 1)}
	w.mu.Lock()
	current := w.current
	current.Event, w.pending = w.pending, ""
	w.observers[observer] = true
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.observers, observer)
	}()
	notify(current)
	for {
		w.mu.Lock()
		queue := observer.queue
		observer.queue = nil
		w.mu.Unlock()
		for _, c := range queue {
			notify(c)
		}
		select {
		case <-observer.notify:
		case <-t.exited:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pollGuest determines whether the guest is ready, and collects the details that it reports.
func (s *supervisor) pollGuest(ctx context.Context) {
	t := s.t
	lateTimer := time.AfterFunc(t.phoneHomeTimeout(), func() { t.watchers.emit("cloud-init did not report completion in time") })
	defer lateTimer.Stop()
	reported := t.config.GetReady() != "phone-home" // only phone-home has a report to wait for
	backoff := delay.Doubling(time.Second, 10*time.Second)
	for {
		t.thaw(ctx)
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return
		}
		if reported = reported || t.phonedHome(); reported {
			lateTimer.Stop()
		}
		if t.config.GuestAgent != nil && !t.config.GetGuestAgent() {
			continue
		}
		if desc, err := t.queryGuestInfo(ctx); err == nil {
			t.watchers.change("", func(c *drivers.Condition) {
				c.Hostname, c.OS, c.Addresses = desc.Hostname, desc.OS, desc.Addresses
				c.Ready = c.Ready || t.config.GetReady() == "guest-agent"
			})
		}
	}
}

// phoneHomeTimeout returns how long cloud-init may take to report completion.
func (t *task) phoneHomeTimeout() time.Duration {
	const defaultTimeout = 10 * time.Minute
	if d := t.config.GetCloudInit().GetTimeout(); d != nil {
		return d.AsDuration()
	}
	return defaultTimeout
}

// maxReadyLogBytes is far more than cloud-init's report needs.
const maxReadyLogBytes = 64 << 10

// limitReadyLog discards what a guest writes to the port beyond the report.
func (s stateDir) limitReadyLog() {
	if info, err := os.Stat(s.path(machine.ReadyLog)); err == nil && info.Size() > maxReadyLogBytes {
		_ = os.Truncate(s.path(machine.ReadyLog), maxReadyLogBytes) // the next call tries again
	}
}

// phonedHome reports whether cloud-init has finished, successfully or not.
func (t *task) phonedHome() bool {
	report, err := os.ReadFile(t.dir.path(machine.ReadyLog))
	if err != nil || len(report) == 0 {
		return false
	}
	ready := bytes.Contains(report, []byte(cloudinit.ReadyLine))
	event := ""
	if !ready && bytes.Contains(report, []byte(cloudinit.FailedLine)) {
		event = "cloud-init failed in the guest"
	}
	t.watchers.mu.Lock()
	unchanged := t.watchers.current.Ready == ready
	t.watchers.mu.Unlock()
	if ready && !unchanged || event != "" {
		t.watchers.change(event, func(c *drivers.Condition) { c.Ready = ready })
	}
	return ready || event != ""
}

func (t *task) queryGuestInfo(ctx context.Context) (desc *qga.About, err error) {
	err = t.withAgent(ctx, func(ctx context.Context, a *qga.Agent) error {
		desc, err = a.About(ctx)
		return err
	})
	return desc, err
}
