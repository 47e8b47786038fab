package runner

import (
	"cmp"
	"slices"
	"time"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const reasonGangRestarts = "its gang restarts as a whole"

// recordEnd records the exit that the driver has reported. A gang member that died with its supervisor
// is lost, as in a reboot.
func (t *task) recordEnd(exit *drivers.Exit) {
	kind := berthv1.EventExited
	if exit.Lost && t.alloc.restartsWithGang() {
		kind, t.rec.GiveUp = berthv1.EventLost, cmp.Or(t.rec.GiveUp, reasonGangRestarts)
	}
	t.noteGuestShutdown(exit)
	t.recordExit(exit, kind)
}

// restartsWithGang reports whether the allocation belongs to a gang that the servers restart as a whole.
func (a *alloc) restartsWithGang() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.cur.GetAttempt() > 0 && a.job.RestartsTogether(a.group)
}

// interrupt fails the allocation for a cause outside its tasks, such as a faulty device. The tasks of
// a gang member are reported as lost, so that the gang uses no retry.
func (a *alloc) interrupt(reason string) {
	if a.restartsWithGang() {
		a.failWithEvent(berthv1.EventLost, reason)
	} else {
		a.fail(reason)
	}
}

// stopDelay returns the time between the order to stop and the stop of the tasks. It wakes the
// checkpoint hook if the stop calls for a checkpoint. The caller holds mu.
func (a *alloc) stopDelay() time.Duration {
	delay := a.group.GetShutdownDelay().AsDuration()
	if c := a.group.GetCheckpoint(); c != nil && a.cur.WantsCheckpoint() {
		for _, t := range a.tasks {
			t.updateAndWake(func() { t.hooks.woken = true })
		}
		return max(delay, c.GetGrace().AsDuration())
	}
	return delay
}

// markedExit returns why an exit code is left to the servers, without a restart in place, or "".
func markedExit(p *berthv1.ReschedulePolicy, exit *drivers.Exit) string {
	if exit == nil {
		return ""
	}
	switch code := berthv1.ShellCode(exit.Code, exit.Signal); {
	case slices.Contains(p.GetFatalExitCodes(), code):
		return "the exit code is fatal"
	case slices.Contains(p.GetRetryableExitCodes(), code):
		return "the exit code is retryable"
	}
	return ""
}
