package qemu

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

var _ drivers.Overcommitter = (*Driver)(nil)

const (
	// heldFile exists while the VM is paused for lack of memory. It is not part of the record, because a migration
	// holds the operation lock, and the pause must not migrate.
	heldFile   = "held"
	heldReason = "the host is short of memory; the VM resumes when it has moved, or when memory is free"

	balloonPath = "/machine/peripheral/balloon"
	// statsSeconds is the period of a guest's reports on its memory, and statsLifetime how long one is current.
	statsSeconds, statsLifetime = 1, 5 * time.Second
	// overcommittedOOMScore makes the kernel kill an overcommitted VM after best-effort work, and before any task
	// that has reserved its memory.
	overcommittedOOMScore = "900\n"
)

// live returns a VM that has a QEMU, with its record and monitor.
func (d *Driver) live(ctx context.Context, id string) (*task, *record, *qmp.Monitor, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, nil, nil, err
	}
	if t.stopped() {
		return nil, nil, nil, errStopped()
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return nil, nil, nil, err
	}
	r, err := t.dir.record()
	if err == nil && (r == nil || r.Machine == nil) {
		err = notFound(id)
	}
	return t, r, mon, err
}

func getProperty(ctx context.Context, mon *qmp.Monitor, path, name string, value any) error {
	return mon.Run(ctx, "qom-get", map[string]string{"path": path, "property": name}, value)
}

func setProperty(ctx context.Context, mon *qmp.Monitor, path, name string, value any) error {
	return mon.Run(ctx, "qom-set", map[string]any{"path": path, "property": name, "value": value}, nil)
}

// GuestMemory implements drivers.Overcommitter.
func (d *Driver) GuestMemory(ctx context.Context, id string) (m drivers.GuestMemory, err error) {
	t, r, mon, err := d.live(ctx, id)
	if err != nil {
		return m, err
	}
	m.Held, m.Exposed = t.held(), !r.Unmergeable
	if m.Mergeable, err = isMergeable(ctx, mon); err == nil && r.Machine.Balloon {
		err = t.readBalloon(ctx, mon, r.Machine, &m)
	}
	return m, asProblem(ctx, err)
}

func (t *task) readBalloon(ctx context.Context, mon *qmp.Monitor, vm *machine.Machine, m *drivers.GuestMemory) error {
	var balloon struct{ Actual uint64 }
	var guest struct {
		LastUpdate int64 `json:"last-update"`
		Stats      struct {
			Available float64 `json:"stat-available-memory"` // -1 or 2^64-1 if the guest omits it
		}
	}
	if err := errors.Join(mon.Run(ctx, "query-balloon", nil, &balloon), getProperty(ctx, mon, balloonPath, "guest-stats", &guest)); err != nil {
		return err
	}
	m.BalloonMiB, m.HasDriver = vm.GuestMiB()-min(vm.GuestMiB(), balloon.Actual>>20), guest.LastUpdate != 0
	// A report does not age while the guest is held.
	current := m.Held || time.Since(time.Unix(max(guest.LastUpdate, t.holdEnded.Load()), 0)) < statsLifetime
	if mib := guest.Stats.Available / (1 << 20); current && mib >= 0 && mib <= float64(vm.MemoryMiB) {
		m.AvailableMiB = new(uint64(mib))
	}
	return nil
}

// SetBalloon implements drivers.Overcommitter.
func (d *Driver) SetBalloon(ctx context.Context, id string, mib uint64) error {
	t, r, mon, err := d.live(ctx, id)
	if err != nil {
		return err
	}
	if release, ok := t.tryAcquire(); ok {
		defer release()
		if _, r, mon, err = d.live(ctx, id); err != nil { // the VM may have been resized meanwhile
			return err
		}
	} else if r.Phase != phaseSending {
		return problem.New(problem.Unavailable, "", "another operation on the VM is in progress")
	}
	return asProblem(ctx, setBalloon(ctx, mon, r.Machine, mib))
}

func setBalloon(ctx context.Context, mon *qmp.Monitor, m *machine.Machine, mib uint64) error {
	if mib >= m.GuestMiB() {
		return problem.New(problem.Invalid, "", "a balloon of %d MiB would leave the guest no memory", mib)
	}
	return mon.Run(ctx, "balloon", map[string]uint64{"value": (m.GuestMiB() - mib) << 20}, nil)
}

// setUpBalloon runs once for each supervisor. It empties the balloon, whose size is part of a migrated or saved state,
// unless a restarted agent is about to take it over. It also has an overcommitted guest report on its memory.
func (s *supervisor) setUpBalloon(ctx context.Context, m *machine.Machine) error {
	if s.balloonSetUp || m == nil || !m.Balloon {
		return nil
	}
	var err error
	overcommitted := s.t.latest.Grant.GetOvercommittedMib() > 0
	if s.process != nil || !overcommitted {
		err = setBalloon(ctx, s.mon, m, 0)
	}
	if err == nil && overcommitted {
		err = setProperty(ctx, s.mon, balloonPath, "guest-stats-polling-interval", statsSeconds)
	}
	s.balloonSetUp = err == nil
	return err
}

// held reports whether the VM is to be paused for lack of memory. A guest may always shut down.
func (t *task) held() bool { return t.shutdowns.Load() == 0 && exists(t.dir.path(heldFile)) }

func (s stateDir) endHold() error {
	if err := os.Remove(s.path(heldFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return unavailable("saving the VM's state", err)
	}
	return nil
}

func errHeld() error {
	return problem.New(problem.Conflict, "action", "the VM is paused because its host is short of memory").
		WithRemedy("wait until it has moved, or stop other VMs")
}

// SetHeld implements drivers.Overcommitter. The supervisor pauses and resumes the VM.
func (d *Driver) SetHeld(ctx context.Context, id string, held bool) error {
	t, r, mon, err := d.live(ctx, id)
	if err != nil {
		return err
	}
	defer t.recheck()
	if !held {
		t.holdEnded.Store(time.Now().Unix())
		return t.dir.endHold()
	}
	if err := os.WriteFile(t.dir.path(heldFile), nil, 0o600); err != nil {
		return unavailable("saving the VM's state", err)
	}
	if r.Phase != phaseSending || !t.held() {
		return nil
	}
	t.watchers.enter(statePaused, heldReason) // the supervisor waits for the migration to end
	return asProblem(ctx, mon.Stop(ctx))
}

// rankForOOM makes a QEMU the kernel's victim if the host runs out of memory, for as long as its VM is overcommitted.
func rankForOOM(t *drivers.Task, pid int) (err error) {
	path, score := fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(overcommittedOOMScore)
	if t.Grant.GetOvercommittedMib() == 0 {
		if current, _ := os.ReadFile(path); string(current) != overcommittedOOMScore {
			return nil
		}
		score, err = os.ReadFile("/proc/self/oom_score_adj") // which QEMU had inherited
	}
	if err == nil {
		err = os.WriteFile(path, score, 0)
	}
	if err != nil {
		return unavailable("setting the VM's oom_score_adj", err)
	}
	return nil
}
