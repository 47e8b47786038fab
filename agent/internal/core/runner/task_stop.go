package runner

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

func (t *task) doStop(ctx context.Context) error {
	d, err := t.driver()
	if err != nil {
		t.retry(ctx, "stop", err)
		return nil
	}
	graceCtx, endGrace := t.graceContext(ctx)
	defer endGrace()
	if !t.drain(graceCtx) {
		return nil
	}
	dt, _ := t.build()
	t.prepareStop(ctx, d, dt)
	stopCtx, release := t.stopContext(graceCtx, dt)
	defer release()
	if t.killedForDisk() || t.rec.Killed != "" {
		dt.KillTimeout = 0 // the task could fill the disk or the GPU meanwhile
	}
	if t.rec.Restart == "" && t.rec.Unhealthy == "" && t.rec.Killed == "" && t.failures == 0 {
		t.mu.Lock()
		reason := t.stopReason
		t.mu.Unlock()
		t.event("killing", formatKill(dt, reason))
		t.publish(false)
	}
	t.hooks.stopping(d)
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

func formatKill(dt *drivers.Task, reason string) string {
	text := fmt.Sprintf("sending %s, then SIGKILL after %s", cmp.Or(dt.KillSignal, "the image's stop signal"), dt.KillTimeout)
	if reason != "" {
		text = reason + ": " + text
	}
	return text
}
