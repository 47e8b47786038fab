package runner

import (
	"context"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/times"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// firstConditionTimeout is how long to wait for a driver's first condition report.
	firstConditionTimeout = 2 * time.Second
	// A driver may report a burst of conditionBurst conditions, and then one per
	// conditionInterval. The limit is needed because each condition is stored and reported, and
	// guests can trigger them.
	conditionBurst    = 20
	conditionInterval = time.Second
	// maxGuestText limits each string from a guest, in bytes. maxAddresses limits the number of
	// guest addresses.
	maxGuestText = 255
	maxAddresses = 16
	// notReady is the condition of a running task that has not met its config's ready setting.
	notReady = "not ready"
)

// conditionWatch watches the condition of a running task whose driver reports one.
type conditionWatch struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when its goroutine has returned
}

// watchCondition watches the task's condition until unwatchCondition is called or ctx is cancelled. It waits for
// the first report, so that the task is not considered ready prematurely.
func (t *task) watchCondition(ctx context.Context, d drivers.Driver) {
	t.unwatchCondition()
	o, ok := drivers.As[drivers.Observer](d, drivers.CapObserve)
	if !ok {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	t.conditionWatch = &conditionWatch{cancel: cancel, done: make(chan struct{})}
	first := make(chan struct{})
	done := t.conditionWatch.done
	go func() {
		defer close(done)
		_ = t.alloc.guard(func() { t.observe(ctx, o, sync.OnceFunc(func() { close(first) })) })
	}()
	timer := time.NewTimer(firstConditionTimeout)
	defer timer.Stop()
	select {
	case <-first:
	case <-t.conditionWatch.done:
	case <-ctx.Done():
	case <-timer.C:
		t.rec.State.Condition = notReady // until the driver reports otherwise
	}
	t.applyPendingConditions()
}

// unwatchCondition stops the watch that watchCondition started.
func (t *task) unwatchCondition() {
	if t.conditionWatch == nil {
		return
	}
	t.conditionWatch.cancel()
	<-t.conditionWatch.done
	t.conditionWatch = nil
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conditions = nil
}

func (t *task) observe(ctx context.Context, o drivers.Observer, onReport func()) {
	var limitedUntil time.Time // the rate limit is used up until this time
	backoff := delay.Doubling(firstRetry, maxRetry)
	for {
		err := o.Observe(ctx, taskID(t.key.Alloc, t.key.Task), func(c drivers.Condition) {
			now := time.Now()
			limitedUntil = times.Later(limitedUntil, now).Add(conditionInterval)
			delay.Sleep(ctx, limitedUntil.Sub(now)-conditionBurst*conditionInterval)
			t.updateAndWake(func() { t.conditions = append(t.conditions, c) })
			onReport()
		})
		if err == nil || ctx.Err() != nil || problem.Is(err, problem.NotFound) {
			return // the task has exited; Wait returns its exit status
		}
		delay.Sleep(ctx, backoff.NextBackOff())
	}
}

// applyPendingConditions applies the driver's pending conditions to the record.
func (t *task) applyPendingConditions() {
	t.mu.Lock()
	pending := t.conditions
	t.conditions = nil
	t.mu.Unlock()
	for _, c := range pending {
		event, changed := applyCondition(t.rec.State, c)
		if event != nil {
			t.event(event.GetType(), event.GetMessage())
		}
		t.unsaved = t.unsaved || changed
	}
}

// applyCondition applies a condition to a task's state. It returns the resulting event, and whether
// the state changed.
func applyCondition(st *berthv1.TaskState, c drivers.Condition) (event *berthv1.TaskEvent, changed bool) {
	before, after := st.GetCondition(), sanitize(c.State)
	switch {
	case after == "running" && c.Ready, after == "":
		after = ""
	case after == "running":
		after = notReady
	}
	st.Condition = after
	guest := guestOf(c)
	if guest == nil {
		guest = st.GetGuest() // keep the previous values
	}
	stays := c.Stays.Proto()
	changed = before != after || !proto.Equal(guest, st.GetGuest()) || !proto.Equal(stays, st.GetStays())
	st.Guest, st.Stays = guest, stays
	if c.Hardware != nil && !proto.Equal(c.Hardware, st.GetHardware()) {
		st.Hardware, changed = c.Hardware, true
	}
	text := sanitize(c.Event)
	switch {
	case before == after && text == "", after == notReady && text == "":
		return nil, changed
	case before == after || after == notReady:
		return &berthv1.TaskEvent{Type: "machine", Message: text}, true
	case after != "":
		return &berthv1.TaskEvent{Type: after, Message: text}, true
	case before == notReady:
		return &berthv1.TaskEvent{Type: "ready", Message: text}, true
	}
	return &berthv1.TaskEvent{Type: "resumed", Message: text}, true
}

// guestOf returns the hostname, OS and addresses that the guest reports, or nil.
func guestOf(c drivers.Condition) *berthv1.Guest {
	g := &berthv1.Guest{Hostname: sanitize(c.Hostname), Os: sanitize(c.OS)}
	for _, a := range c.Addresses[:min(len(c.Addresses), maxAddresses)] {
		g.Addresses = append(g.Addresses, sanitize(a))
	}
	if g.Hostname == "" && g.Os == "" && len(g.Addresses) == 0 {
		return nil
	}
	return g
}

// sanitize makes guest-controlled text safe to store and display: short, valid UTF-8, and free
// of control characters.
func sanitize(s string) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, s)
	if len(s) > maxGuestText {
		s = strings.ToValidUTF8(s[:maxGuestText], "")
	}
	return s
}

// isPaused reports whether a VM was stopped, paused or suspended, by a user or because the host cannot serve
// its disks. Its checks do not run: a restart would lose the writes that QEMU still holds.
func isPaused(st *berthv1.TaskState) bool {
	return st.GetCondition() == berthv1.ConditionStopped || st.GetCondition() == "paused" || st.GetCondition() == "suspended" || st.GetCondition() == "failing"
}

// formatCondition describes a running task's abnormal condition, or returns "".
func formatCondition(st *berthv1.TaskState) string {
	if st.GetPhase() != berthv1.TaskState_started || st.GetCondition() == "" {
		return ""
	}
	return "task \"" + st.GetTask() + "\" is " + st.GetCondition()
}
