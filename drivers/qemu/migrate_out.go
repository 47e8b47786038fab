package qemu

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/migration"
	"github.com/berthd/berth/drivers/qemu/internal/query"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// Describe implements drivers.Migrator.
func (d *Driver) Describe(ctx context.Context, id string) ([]byte, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	if err := t.checkNotExited(); err != nil {
		return nil, err
	}
	r, err := t.checkMigratable()
	if err != nil {
		return nil, err
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return nil, err
	}
	desc := description{Machine: r.Machine, Host: migration.HostCPU(r.Machine), Paused: r.Paused, Why: r.Why, Task: t.id}
	if desc.MissingFeatures, err = migration.MissingFeatures(ctx, mon); err != nil {
		return nil, asProblem(ctx, err)
	}
	if desc.CPU, err = guestCPU(ctx, mon, r.Machine); err != nil {
		return nil, asProblem(ctx, err)
	}
	t.watchers.mu.Lock()
	desc.Ready = t.watchers.current.Ready
	t.watchers.mu.Unlock()
	origin, err := identityOf(t.spec)
	if err != nil {
		return nil, err
	}
	desc.Origin.ID, desc.Origin.Lineage = origin.ID, origin.Lineage
	if err := t.describeFiles(ctx, mon, r, &desc); err != nil {
		return nil, asProblem(ctx, err)
	}
	if desc.Hardware = r.hardware(); desc.Hardware.Modern() {
		desc.Machine, desc.ModernMachine = nil, desc.Machine
	}
	return json.Marshal(&desc)
}

// Send implements drivers.Migrator. On success it keeps the operation lock, so that nothing
// changes the VM until Remove or Recover (resumeAfterSend).
func (d *Driver) Send(ctx context.Context, id string, offer []byte, notify func(drivers.MoveProgress)) error {
	t, err := d.task(id)
	if err != nil {
		return err
	}
	o := &migration.Offer{}
	if err := readJSON(offer, "offer", o); err != nil {
		return err
	}
	unlock, err := t.lockDisks()
	if err != nil {
		return err
	}
	defer unlock()
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	if err := t.send(ctx, o, notify); err != nil {
		release()
		t.recheck()
		return asProblem(ctx, err)
	}
	t.sent.Store(true)
	return nil
}

func (t *task) send(ctx context.Context, o *migration.Offer, notify func(drivers.MoveProgress)) error {
	if err := t.checkNotExited(); err != nil {
		return err
	}
	r, err := t.checkMigratable()
	if err != nil {
		return err
	}
	if migration.Fingerprint(r.Machine) != o.Machine {
		return problem.New(problem.Unavailable, "", "the VM changed while its migration was being prepared")
	}
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	idle, err := idleFiles(t.spec, r.Machine)
	if err != nil {
		return err
	}
	if err := t.checkDestination(o, r, idle); err != nil {
		return err
	}
	if _, err := t.update(func(r *record) { r.Phase = phaseSending }); err != nil {
		return err
	}
	s := &migration.Sender{Monitor: mon, Dir: string(t.dir), To: o, Limits: r.Config.GetMigration(), OnProgress: notify}
	if s.Disks, err = mirroredDisks(ctx, mon, t.spec, r.Machine, idle, false); err == nil {
		err = s.Send(ctx)
	}
	if err != nil {
		t.abortMigration(mon)
	}
	return err
}

// abortMigration cancels any migration in progress and resumes the VM on the source. It is
// idempotent. The caller holds the operation lock.
func (t *task) abortMigration(mon *qmp.Monitor) {
	ctx, cancel := context.WithTimeout(context.Background(), qmpTimeout+t.config.GetMigration().GetPostCopy().AsDuration())
	defer cancel()
	err := query.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		m, err := migration.Query(ctx, mon)
		if err != nil {
			return false, err
		}
		switch m.Status {
		case "", "none", "completed", "failed", "cancelled":
			return true, nil
		case "postcopy-active":
			return false, nil // QEMU cannot resume the source until it has sent all memory
		case "postcopy-paused":
			t.recordExit(lostMemory("the destination node failed"))
			return false, t.dir.kill(ctx, t.group)
		}
		return false, mon.Run(ctx, "migrate_cancel", nil, nil)
	})
	if err == nil {
		err = migration.StopMirrors(ctx, mon, true)
	}
	err = errors.Join(err, migration.Reset(ctx, mon, string(t.dir)))
	var r *record
	if err == nil {
		r, err = t.commitRunning()
	}
	if err == nil && !r.Paused {
		err = continueFrom(ctx, mon, "paused", "postmigrate", "finish-migrate")
	}
	if err != nil {
		// The supervisor checks the VM again and retries the remaining steps.
		t.d.log.Error("cannot resume the VM after an aborted migration", "task", t.id, "error", err)
	}
}

// abortInterruptedMigration aborts a migration that an agent crash interrupted.
func (t *task) abortInterruptedMigration(ctx context.Context, mon *qmp.Monitor) {
	r, err := t.dir.record()
	if err != nil || r == nil || r.Phase != phaseSending {
		return
	}
	release, err := t.acquire(ctx)
	if err != nil {
		return
	}
	defer release()
	t.abortMigration(mon)
}

// resumeAfterSend resumes a VM that Send has paused, and releases the operation lock.
func (t *task) resumeAfterSend(ctx context.Context) error {
	if !t.sent.CompareAndSwap(true, false) {
		return nil
	}
	defer t.recheck()
	defer func() { <-t.opLock }()
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	t.abortMigration(mon)
	return nil
}
