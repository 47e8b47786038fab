// Package checkpoint is the hook that sends a group's checkpoint signal to its main tasks: one grace
// period before max_run_time, and when preemption or a drain deadline stops the allocation. The
// runner calls it, and delays such a stop by the grace period. Each signal is recorded, so that a
// restarted agent does not repeat it.
package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	eventType   = "checkpoint"
	signalRetry = 2 * time.Second
	// clockSkew is how much earlier than this node a peer's node may send the signal.
	clockSkew = 2 * time.Second
)

// Hook sends checkpoint signals.
type Hook struct{ hook.SetupOnly }

// Name implements hook.Hook.
func (Hook) Name() string { return "checkpoint" }

func applies(t *hook.Task) bool {
	return t.Group.GetCheckpoint() != nil && t.Spec.GetLifecycle() == nil
}

// HoldUntil returns the time until which the stop of a gang member is held back, or zero. Members
// finish the checkpoint before max_run_time at different times. The first one that exits ends the
// attempt, and the others keep the rest of their grace period.
func HoldUntil(job *berthv1.Job, g *berthv1.Group, a *berthv1.Alloc, now time.Time) time.Time {
	c, limit := g.GetCheckpoint(), job.GetMaxRunTime().AsDuration()
	if c == nil || limit <= 0 || a.GetStopCause() != berthv1.Alloc_gang_failed {
		return time.Time{}
	}
	deadline := a.GetCreateTime().AsTime().Add(limit)
	if left := deadline.Sub(now); left <= 0 || left > c.GetGrace().AsDuration()+clockSkew {
		return time.Time{}
	}
	return deadline
}

// Setup schedules the first Refresh.
func (Hook) Setup(_ context.Context, t *hook.Task) (hook.Result, error) {
	if applies(t) {
		t.Wake()
	}
	return hook.Result{}, nil
}

// Recover schedules a Refresh.
func (h Hook) Recover(ctx context.Context, t *hook.Task) error {
	_, err := h.Setup(ctx, t)
	return err
}

// Update schedules a Refresh, because max_run_time or the checkpoint block may have changed.
func (h Hook) Update(ctx context.Context, t *hook.Task) (hook.Result, error) { return h.Setup(ctx, t) }

// Refresh sends the signal if it is due.
func (Hook) Refresh(ctx context.Context, t *hook.Task, d drivers.Driver) (hook.Refreshed, error) {
	if !applies(t) {
		return hook.Refreshed{}, nil
	}
	c, limit := t.Group.GetCheckpoint(), t.Job.GetMaxRunTime().AsDuration()
	occasion, reason := "stop", t.Assigned.GetDesiredReason()
	if !t.Assigned.WantsCheckpoint() {
		if limit <= 0 || !t.Assigned.Wanted() && HoldUntil(t.Job, t.Group, t.Assigned, time.Now()).IsZero() {
			return hook.Refreshed{}, nil
		}
		deadline := t.Assigned.GetCreateTime().AsTime().Add(limit)
		if at := deadline.Add(-c.GetGrace().AsDuration()); time.Now().Before(at) {
			return hook.Refreshed{Next: at}, nil
		}
		occasion, reason = fmt.Sprint(deadline.Unix()), "max_run_time is near"
	}
	record := filepath.Join(t.StateDir, t.Spec.GetName()+"."+occasion)
	if _, err := os.Lstat(record); err == nil {
		return hook.Refreshed{}, nil
	}
	if err := send(ctx, t, d, c); err != nil {
		t.Progress(eventType, fmt.Sprintf("cannot send %s: %v", c.GetSignal(), err))
		return hook.Refreshed{Next: time.Now().Add(signalRetry)}, nil
	}
	message := fmt.Sprintf("%s: sent %s, with a grace period of %s", reason, c.GetSignal(), c.GetGrace().AsDuration())
	if err := errors.Join(os.MkdirAll(t.StateDir, 0o700), os.WriteFile(record, nil, 0o600)); err != nil {
		message += "; the signal may be repeated: " + err.Error()
	}
	t.Event(eventType, message)
	return hook.Refreshed{}, nil
}

func send(ctx context.Context, t *hook.Task, d drivers.Driver, c *berthv1.Checkpoint) error {
	s, ok := drivers.As[drivers.Signaler](d, drivers.CapSignal)
	if !ok {
		return fmt.Errorf("the driver %q cannot send signals", d.Info().Name)
	}
	return s.Signal(ctx, t.Resolved.ID, c.GetSignal())
}
