package runner

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// beginResize records the main tasks whose resources differ in the group's next version; mu is held.
func (a *alloc) beginResize(next *berthv1.Group) {
	if next == a.group {
		return
	}
	for _, name := range targets(a.group, nil) {
		if !proto.Equal(a.group.TaskNamed(name).GetResources(), next.TaskNamed(name).GetResources()) {
			if a.monitor.resizing == nil {
				a.monitor.resizing = map[string]uint64{}
			}
			a.monitor.resizing[name] = a.cur.GetJobVersion()
		}
	}
}

// endResize records that a task was started or updated with the resources of a job version.
func (a *alloc) endResize(task string, version uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if wanted, ok := a.monitor.resizing[task]; ok && version >= wanted {
		delete(a.monitor.resizing, task)
		a.scheduleTick()
	}
}

// update applies a running task's new limits and config through its driver. Resources that the
// task gives up may be granted to others, so a task whose limits cannot be changed live is
// restarted. If only another change fails, such as a disk that the guest does not release, the
// task keeps running and the update is retried.
func (t *task) update(ctx context.Context, wakes uint64) error {
	t.mu.Lock()
	t.outdated = false
	t.mu.Unlock()
	d, err := t.driver()
	if err != nil {
		return nil
	}
	s := t.alloc.spec(t.name) // no newer than the task that is built below
	if err := t.hooks.update(ctx, d); err != nil {
		t.recordLiveUpdate(s, err)
		t.updateLater(err)
		return nil
	}
	dt, _ := t.build()
	limits := formatLimits(dt)
	if !t.acquireCPUs(ctx, exclusiveCPUs(limits)) {
		t.mu.Lock()
		t.outdated = true
		t.mu.Unlock()
		return nil
	}
	changed := t.rec.Limits != "" && t.rec.Limits != limits
	err = errors.New("the driver does not support live updates")
	if u, ok := drivers.As[drivers.Updater](d, drivers.CapUpdate); ok {
		opCtx, release := t.interruptible(ctx, wakes, true)
		err = t.updateDriver(opCtx, d, u, dt)
		interrupted := wasCancelled(opCtx, err)
		release()
		if ctx.Err() != nil || interrupted || problem.Is(err, problem.NotFound) {
			return nil // the agent is stopping, or the task is stopping or has exited
		}
	} else if !changed {
		t.recordLiveUpdate(s, nil)
		return nil
	}
	applied := err == nil || problem.Is(err, problem.Conflict)
	switch {
	case changed && !applied:
		t.rec.Restart = "its limits could not be changed live"
		t.event("driver error", fmt.Sprintf("changing limits from %s to %s failed, so the task is restarted: %v", t.rec.Limits, limits, err))
	case err != nil:
		t.recordLiveUpdate(s, err)
		t.updateLater(err)
	default:
		t.recordLiveUpdate(s, nil)
		t.resetRetry()
	}
	if applied {
		t.m.cpuOwners.set(t, exclusiveCPUs(limits)) // if not applied, the task holds the old and new CPUs until it exits
		t.noteStandby(dt, false)
	}
	if t.rec.Limits == limits || !applied && !changed {
		return nil // only its shared CPUs or its config changed
	}
	if changed && applied {
		t.event(describeLimitChange(t.rec.Limits, limits))
	}
	t.rec.Limits = limits
	return t.commit("limits changed")
}

// updateDriver updates the task, and then runs the hooks that follow. The new limits are in force
// even if one of those fails.
func (t *task) updateDriver(ctx context.Context, d drivers.Driver, u drivers.Updater, dt *drivers.Task) error {
	if err := u.Update(ctx, dt); err != nil {
		return err
	}
	if err := t.hooks.follow(ctx, d, func(f hook.Follower, in *hook.Task) error { return f.Updated(ctx, in, dt) }); err != nil {
		return problem.New(problem.Conflict, "", "%w", err)
	}
	return nil
}

// updateLater schedules a retry of the update.
func (t *task) updateLater(reason error) {
	d := t.backoff.NextBackOff()
	t.failures++
	t.mu.Lock()
	if !t.outdated { // a newer update is applied immediately instead
		t.outdated, t.updateAt = true, time.Now().Add(d)
	}
	t.mu.Unlock()
	if text := reason.Error(); text != t.lastReason {
		t.lastReason = text
		t.log.Warn("cannot update a running task; retrying", "error", reason, "in", d)
		t.event("not changed", text+"; retrying")
		t.publish(false)
	}
}

// cpuPrefix precedes each CPU list in the result of formatLimits.
const cpuPrefix = "CPUs "

// formatLimits formats the limits that can change while a task runs. The result is stored and
// compared, so its format must not change.
func formatLimits(t *drivers.Task) string {
	if t.Standby != nil {
		return fmt.Sprintf("%s%dm of CPU, %d MiB", standbyPrefix, t.Standby.CPUMilli, t.Standby.MemoryBytes>>20)
	}
	var parts []string
	memory := t.Grant.GetOvercommittedMib()
	for _, c := range t.Grant.GetCells() {
		memory += c.GetMemoryMib()
		if c.GetCpus() != "" {
			parts = append(parts, cpuPrefix+c.GetCpus())
		}
	}
	if n := t.Resources.GetCpuMilli(); n > 0 {
		parts = append(parts, fmt.Sprintf("%dm of CPU", n))
	}
	if memory == 0 {
		memory = t.Resources.GetMemoryMib()
	}
	parts = append(parts, fmt.Sprintf("%d MiB", memory))
	if limit := t.Resources.GetMemoryMaxMib(); limit > 0 {
		parts = append(parts, fmt.Sprintf("up to %d MiB", limit))
	}
	for _, d := range t.Grant.GetDevices() {
		parts = append(parts, d.GetKind()+" "+d.GetId())
	}
	if n := t.Resources.GetPids(); n > 0 {
		parts = append(parts, fmt.Sprintf("%d processes", n))
	}
	return strings.Join(parts, ", ")
}
