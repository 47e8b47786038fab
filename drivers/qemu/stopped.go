package qemu

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A stopped VM is a task without a process. Its record describes a small machine with the VM's
// disks, which openDisks launches on demand and whose vCPUs never run.

const (
	// guestlessMemoryMiB caps the memory of that machine. It is mapped, but never touched.
	guestlessMemoryMiB = 1024
	// idlePoll is how often Stop checks whether a stopped VM's disks are still in use.
	idlePoll = 50 * time.Millisecond
)

// guestless is the QEMU that has a stopped VM's disks open.
type guestless struct {
	// lock is a semaphore that guards users and process. It is taken after the operation lock.
	lock    chan struct{}
	users   int
	process *process
	mon     atomic.Pointer[qmp.Monitor]
}

// stopped reports whether the VM is stopped. It never changes during a task's life.
func (t *task) stopped() bool { return t.guestless != nil }

func errStopped() *problem.Error {
	return problem.New(problem.Conflict, "", "the VM is stopped").WithRemedy("start it first")
}

// withoutGuest returns a task and a config that need no grant and no network, and have the same
// disks and firmware.
func withoutGuest(t *drivers.Task, c *berthv1.QemuConfig) (*drivers.Task, *berthv1.QemuConfig) {
	small := *t
	small.Resources = &berthv1.Resources{CpuMilli: 1000, MemoryMib: guestlessMemoryMiB}
	small.Grant, small.Devices, small.Ports, small.Mounts, small.Network = &berthv1.TaskGrant{}, nil, nil, nil, drivers.Network{}
	c = proto.CloneOf(c)
	c.Nics, c.Boot, c.Cpu, c.Memory, c.EmulatorCores, c.Tpm = nil, nil, nil, nil, "", false
	return &small, c
}

// startStopped records a stopped VM.
func (d *Driver) startStopped(t *drivers.Task, r *record) (*drivers.Handle, error) {
	r.Phase = phaseStopped
	if err := stateDir(t.Dirs.State).write(recordFile, r); err != nil {
		return nil, err
	}
	vm, err := d.track(t, r, nil)
	if err != nil {
		return nil, err
	}
	vm.reportHardware(r)
	return r.handle(), nil
}

// redefineStopped updates a stopped VM's record after its disks' files were replaced. The caller
// holds the disk lock and the operation lock, and the disks are not open.
func (t *task) redefineStopped(ctx context.Context) error {
	p, err := t.d.newPreparer(t.latest, t.config, nil).run(ctx)
	if err != nil {
		return err
	}
	next := &record{Config: t.config}
	if err := t.d.define(ctx, t.latest, p, next); err != nil {
		return err
	}
	r, err := t.update(func(r *record) { r.Machine = next.Machine })
	if err == nil {
		t.reportHardware(r)
	}
	return err
}

// openDisks returns the monitor of a QEMU that has the VM's disks open. For a stopped VM it
// launches one, which concurrent callers share and monitor returns too. The VM cannot start until
// done is called.
func (t *task) openDisks(ctx context.Context) (mon *qmp.Monitor, done func(), err error) {
	g := t.guestless
	if g == nil {
		mon, err = t.monitor(ctx)
		return mon, func() {}, err
	}
	unlock, err := acquireSlot(ctx, g.lock)
	if err != nil {
		return nil, nil, err
	}
	defer unlock()
	if err := t.checkNotExited(); err != nil {
		return nil, nil, err
	}
	if g.mon.Load() == nil {
		if err := t.launchGuestless(ctx); err != nil {
			t.quitGuestless()
			return nil, nil, err
		}
	}
	g.users++
	return g.mon.Load(), func() {
		g.lock <- struct{}{}
		defer func() { <-g.lock }()
		if g.users--; g.users == 0 && t.checkNotExited() == nil {
			t.quitGuestless()
		}
	}, nil
}

func (t *task) launchGuestless(ctx context.Context) error {
	r, err := t.started()
	if err != nil {
		return err
	}
	spec, c := withoutGuest(t.spec, t.config)
	if t.guestless.process, err = t.d.launch(ctx, spec, c, r, nil); err != nil {
		return err
	}
	mon, err := t.guestless.process.monitor(ctx, t.dir)
	if err != nil {
		return err
	}
	t.guestless.mon.Store(mon)
	return nil
}

// quitGuestless ends the QEMU of a stopped VM, if there is one. A clean exit stores the disks'
// bitmaps. The caller holds guestless.lock.
func (t *task) quitGuestless() {
	ctx, cancel := context.WithTimeout(context.Background(), qmpTimeout)
	defer cancel()
	g := t.guestless
	if mon := g.mon.Swap(nil); mon != nil {
		_ = mon.Quit(ctx) // QEMU may exit before it replies
		select {
		case <-g.process.done:
		case <-ctx.Done():
		}
		mon.Close()
	}
	g.process = nil
	if err := t.d.releaseResources(context.Background(), t.dir, t.group, nil); err != nil {
		t.d.log.Error("cannot end the QEMU that has a stopped VM's disks open", "task", t.id, "error", err)
		return
	}
	t.d.releaseLease(t.spec)
}

// recoverStopped ends a QEMU that an earlier agent has left with the disks open.
func (t *task) recoverStopped(ctx context.Context) error {
	unlock, err := acquireSlot(ctx, t.guestless.lock)
	if err != nil {
		return err
	}
	defer unlock()
	if t.guestless.users == 0 && t.dir.alive() {
		t.quitGuestless()
	}
	return nil
}

// endStopped ends the task of a stopped VM once its disks are idle, or after the timeout.
func (t *task) endStopped(ctx context.Context, timeout time.Duration) error {
	for deadline := time.Now().Add(timeout); ; {
		if ended, err := t.endIfIdle(ctx, !time.Now().Before(deadline)); ended || err != nil {
			return err
		}
		if err := delay.Sleep(ctx, idlePoll); err != nil {
			return err
		}
	}
}

func (t *task) endIfIdle(ctx context.Context, force bool) (bool, error) {
	release, err := t.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	unlock, err := acquireSlot(ctx, t.guestless.lock)
	if err != nil {
		return false, err
	}
	defer unlock()
	if t.guestless.users > 0 && !force {
		return false, nil
	}
	// The disk lock is never released, so that no later operation races with the next start.
	if _, err := t.lockDisks(); err != nil && !force {
		return false, nil
	}
	t.quitGuestless()
	exit := &drivers.Exit{At: time.Now()}
	t.recordExit(exit)
	t.setExit(exit)
	return true, nil
}
