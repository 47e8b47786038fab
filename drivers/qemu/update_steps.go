package qemu

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// unplugTimeout is how long a guest may take to release a device. Linux waits 5 s to allow the
	// request to be cancelled.
	unplugTimeout = 20 * time.Second
	// balloonTimeout is how long a guest may take to release memory.
	balloonTimeout = time.Minute
)

// applySteps performs the steps and records each completed one. If the guest or QEMU rejects a
// step, the step stays pending and the others continue. If the rejected step involves a granted
// resource (Part.Granted), applySteps returns the error instead.
func (u *updater) applySteps(ctx context.Context) error {
	present, err := peripherals(ctx, u.mon)
	if err != nil {
		return err
	}
	if err := u.requestUnplug(ctx, present); err != nil {
		return err
	}
	for i := range u.steps {
		s := &u.steps[i]
		switch s.Do {
		case machine.Unplug:
			err = u.unplug(ctx, s)
		case machine.Grow:
			err = u.grow(ctx, s)
		case machine.Plug:
			err = u.plug(ctx, s)
		default:
			err = runCommands(ctx, u.mon, s.Commands)
		}
		var qmpErr *qmp.Error
		switch {
		case err == nil:
			if p := u.r.Machine.Part(s.Part.ID); s.Do != machine.Grow || p == nil || p.Bytes != s.Part.Bytes {
				u.t.watchers.emit(formatDone(s))
			}
			u.r.Machine.Take(s)
			u.r.Plugging = nil
		case ctx.Err() != nil || s.Part.Granted() || !errors.As(err, &qmpErr) && !problem.Is(err, problem.Conflict):
			return err
		default:
			u.pending = append(u.pending, formatPending(s)+": "+err.Error())
			continue
		}
		if err := u.t.dir.write(recordFile, u.r); err != nil {
			return err
		}
	}
	return nil
}

// formatPart returns a human-readable name for a part.
func formatPart(p *machine.Part) string {
	kind, name, _ := strings.Cut(p.ID, "-")
	switch kind {
	case "disk", "nic":
		return kind + " " + name
	case "cd":
		return "cdrom " + name
	case "host":
		return "device " + name
	}
	if p.Grown() && p.Bytes > 0 {
		return fmt.Sprintf("%d MiB of memory", p.Bytes>>20)
	}
	return p.ID
}

// formatPending describes a step that was not performed, and formatDone one that was.
func formatPending(s *machine.Step) string {
	switch s.Do {
	case machine.Plug:
		return formatPart(&s.Part) + " is not plugged in"
	case machine.Unplug:
		return formatPart(&s.Part) + " is still plugged in"
	}
	return formatPart(&s.Part) + " is not changed"
}

func formatDone(s *machine.Step) string {
	switch s.Do {
	case machine.Plug:
		return formatPart(&s.Part) + " was plugged in"
	case machine.Unplug:
		return formatPart(&s.Part) + " was unplugged"
	case machine.Grow:
		return fmt.Sprintf("%s has %d MiB", formatPart(&s.Part), s.Part.Bytes>>20)
	}
	return formatPart(&s.Part) + " was changed"
}

// requestUnplug requests all unplugs up front, so that the guest handles them concurrently.
func (u *updater) requestUnplug(ctx context.Context, present []string) error {
	for _, s := range u.steps {
		if s.Do != machine.Unplug || !slices.Contains(present, s.Part.ID) || u.r.Paused {
			continue
		}
		var qmpErr *qmp.Error
		if err := runCommands(ctx, u.mon, s.Commands); err != nil && !errors.As(err, &qmpErr) {
			return err // ignore QMP errors: QEMU rejects a request that is already pending
		}
	}
	return nil
}

// unplug waits until the guest has released a device, then removes its backend.
func (u *updater) unplug(ctx context.Context, s *machine.Step) error {
	for started := time.Now(); ; {
		present, err := peripherals(ctx, u.mon)
		if err != nil {
			return err
		}
		if !slices.Contains(present, s.Part.ID) {
			if v := s.Part.Volume; v != nil {
				if err := closeOtherCopies(ctx, u.mon, v); err != nil {
					return err
				}
			}
			return runCommands(ctx, u.mon, s.After)
		}
		if u.r.Paused {
			return problem.New(problem.Conflict, "", "cannot hot-unplug the device while the VM is paused")
		}
		if time.Since(started) > unplugTimeout {
			return problem.New(problem.Conflict, "", "the guest did not release the device within %s; the request will be retried", unplugTimeout)
		}
		if delay.Sleep(ctx, 50*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
}

// grow enlarges a disk. It never shrinks one.
func (u *updater) grow(ctx context.Context, s *machine.Step) error {
	node := s.Part.ID
	if v := s.Part.Volume; v != nil {
		node = v.Node()
	}
	if sizes, err := nodeSizes(ctx, u.mon); err != nil || sizes[node] >= s.Part.Bytes {
		return err
	}
	return runCommands(ctx, u.mon, s.Commands)
}

// plug hotplugs a part. It records the attempt first, so that a restarted agent can determine the
// outcome (resolveHotplug).
func (u *updater) plug(ctx context.Context, s *machine.Step) error {
	if old := u.r.Machine.Part(s.Part.ID); old != nil && old.Tap != s.Part.Tap {
		return problem.New(problem.Conflict, "", "the guest still has the previous device of that name")
	}
	present, err := peripherals(ctx, u.mon)
	if err != nil || slices.Contains(present, s.Part.ID) {
		return err
	}
	u.r.Plugging = &s.Part
	if err := u.t.dir.write(recordFile, u.r); err != nil {
		return err
	}
	if err = runCommands(ctx, u.mon, s.Commands); err != nil && ctx.Err() == nil {
		undo := machine.Undo(s)
		u.r.Plugging = nil
		err = errors.Join(err, runCommands(ctx, u.mon, undo), u.t.dir.write(recordFile, u.r))
	}
	return err
}

// recoverHotplug takes the operation lock, loads the record and calls resolveHotplug.
func (t *task) recoverHotplug(ctx context.Context, mon *qmp.Monitor) error {
	if r, err := t.dir.record(); err != nil || r == nil || r.Plugging == nil {
		return err
	}
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	r, err := t.dir.record()
	if err != nil || r == nil {
		return err
	}
	return t.resolveHotplug(ctx, mon, r)
}

// resolveHotplug determines whether a hotplug that an agent crash interrupted has completed. The
// caller holds the operation lock.
func (t *task) resolveHotplug(ctx context.Context, mon *qmp.Monitor, r *record) error {
	if r.Plugging == nil {
		return nil
	}
	present, err := peripherals(ctx, mon)
	if err != nil {
		return err
	}
	s := &machine.Step{Do: machine.Plug, Part: *r.Plugging}
	if slices.Contains(present, s.Part.ID) {
		r.Machine.Take(s)
	} else if err := runCommands(ctx, mon, machine.Undo(s)); err != nil {
		return err
	}
	r.Plugging = nil
	return t.dir.write(recordFile, r)
}

// resizeBalloon resizes the balloon to the target memory size.
func (u *updater) resizeBalloon(ctx context.Context) error {
	m := u.r.Machine
	if u.want.MemoryMiB == m.GuestMiB() {
		return nil
	}
	if !m.Balloon {
		return problem.New(problem.Unsupported, "config.balloon", "cannot reclaim memory from a running VM without a balloon")
	}
	before := m.GuestMiB()
	if err := u.mon.Run(ctx, "balloon", map[string]uint64{"value": u.want.MemoryMiB << 20}, nil); err != nil {
		return err
	}
	for started := time.Now(); u.want.MemoryMiB < before; {
		var info struct{ Actual uint64 }
		if err := u.mon.Run(ctx, "query-balloon", nil, &info); err != nil {
			return err
		}
		if info.Actual <= u.want.MemoryMiB<<20 {
			break
		}
		if time.Since(started) > balloonTimeout {
			_ = u.mon.Run(ctx, "balloon", map[string]uint64{"value": before << 20}, nil)
			return problem.New(problem.Unavailable, "memory", "the guest did not shrink below %d MiB", info.Actual>>20)
		}
		if delay.Sleep(ctx, 50*time.Millisecond) != nil {
			return ctx.Err()
		}
	}
	m.BalloonMiB = u.want.MemoryMiB
	return u.t.dir.write(recordFile, u.r)
}

// runCommands executes QMP commands in order.
func runCommands(ctx context.Context, mon *qmp.Monitor, commands []machine.Command) error {
	for _, c := range commands {
		var qmpErr *qmp.Error
		if err := execute(ctx, mon, &c); err != nil && !(c.Lax && errors.As(err, &qmpErr)) {
			return err
		}
	}
	return nil
}

// peripherals returns the IDs of the VM's cold-plugged and hotplugged devices.
func peripherals(ctx context.Context, mon *qmp.Monitor) (ids []string, err error) {
	var all []struct{ Name string }
	err = mon.Run(ctx, "qom-list", map[string]string{"path": "/machine/peripheral"}, &all)
	for _, p := range all {
		ids = append(ids, p.Name)
	}
	return ids, err
}
