package qemu

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/internal/migration"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/lib/hostproc"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Receive implements drivers.Migrator. It starts a QEMU with the source's hardware and empty
// disks, which waits for the VM.
func (d *Driver) Receive(ctx context.Context, t *drivers.Task, req *drivers.ReceiveRequest) ([]byte, error) {
	desc := &description{}
	if err := readJSON(req.Description, "description", desc); err != nil {
		return nil, err
	}
	desc.Machine = cmp.Or(desc.ModernMachine, desc.Machine)
	if net.ParseIP(req.Address) == nil {
		return nil, problem.New(problem.Invalid, "address", "the node address %q is not an IP address", req.Address).
			WithRemedy("set the agent's address")
	}
	if err := d.destroy(ctx, t); err != nil { // clean up an earlier attempt
		return nil, err
	}
	received, err := discardIncoming(d.log, t)
	if err == nil { // an earlier attempt that has filled the disk corrects the source's estimate
		err = checkIncomingSpace(t, max(desc.Bytes, received))
	}
	if err != nil {
		return nil, err
	}
	o, err := d.receive(ctx, t, desc, req.Address)
	if err != nil {
		cleanupCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*killTimeout)
		defer cancel()
		return nil, errors.Join(asProblem(ctx, err), d.destroy(cleanupCtx, t))
	}
	return json.Marshal(o)
}

// prepareIncoming creates the files of an incoming VM, and returns its config without the disks that
// the source could not attach.
func (d *Driver) prepareIncoming(ctx context.Context, t *drivers.Task, desc *description) (*berthv1.QemuConfig, *prepared, error) {
	c, err := decode(t)
	if err != nil {
		return nil, nil, err
	}
	if desc.Machine == nil {
		return nil, nil, problem.New(problem.Invalid, "description", "the description has no VM definition")
	}
	if err := d.checkEmulation(ctx, c, ""); err != nil {
		return nil, nil, err
	}
	desc.Hardware = (&record{Machine: desc.Machine, Hardware: desc.Hardware}).hardware()
	c.Disks = slices.DeleteFunc(c.Disks, func(d *berthv1.QemuDisk) bool { return desc.Machine.Part(machine.DiskID(d.GetName())) == nil })
	for _, step := range []func() error{
		func() error { return makeLocalDir(t) },
		func() error { return stateDir(localDir(t)).write(hardwareFile, &desc.Hardware) },
		func() error { return stateDir(localDir(t)).write(identityFile, &desc.Origin) },
		func() error { return desc.Files.install(localDir(t)) },
		func() error { return createIdleFiles(localDir(t), desc.IdleFiles) },
		func() error { return inheritFirmware(t, desc.Machine) },
	} {
		if err := step(); err != nil {
			return nil, nil, err
		}
	}
	prep := d.newPreparer(t, c, nil)
	prep.migrating = true
	p, err := prep.run(ctx)
	return c, p, err
}

// incomingMachine returns the definition that has an incoming VM's hardware and this host's backends.
func (d *Driver) incomingMachine(ctx context.Context, t *drivers.Task, c *berthv1.QemuConfig, p *prepared, desc *description) (*machine.Machine, error) {
	in, err := d.input(ctx, t, c, p)
	if err != nil {
		return nil, err
	}
	in.Hardware = desc.Hardware
	if desc.Machine.Accel == berthv1.AccelTCG && c.GetAccel() != berthv1.AccelKVM { // it gets KVM at its next start
		in.Host.KVM = false
	}
	for _, n := range c.GetNics() { // the queue count follows the vCPU count at boot, not the current one
		n.Queues = uint32(desc.Machine.Queues(n.GetName()))
	}
	m, err := machine.Build(*in)
	if err != nil {
		return nil, err
	}
	if desc.CPU == nil && desc.Host != migration.HostCPU(m) {
		return nil, problem.New(problem.Conflict, "config.cpu.model", "this node's kernel lists other CPU flags, and the source's agent cannot report those of the guest").
			WithRemedy("upgrade the source's agent; the VM keeps running")
	}
	if err := checkSameVolumes(m, desc.Machine); err != nil {
		return nil, err
	}
	if m, err = m.Like(desc.Machine); err != nil {
		return nil, err
	}
	migration.DisableFeatures(m, desc.MissingFeatures)
	if desc.CPU != nil {
		m.KeepCPU(desc.CPU, d.host.get(ctx))
	}
	return m, nil
}

func (d *Driver) receive(ctx context.Context, t *drivers.Task, desc *description, address string) (*migration.Offer, error) {
	c, p, err := d.prepareIncoming(ctx, t, desc)
	if err != nil {
		return nil, err
	}
	m, err := d.incomingMachine(ctx, t, c, p, desc)
	if err != nil {
		return nil, err
	}
	r := &record{
		Version: handleVersion, Phase: phaseReceiving, Boot: hostproc.BootID(), Started: time.Now(), Machine: m, Config: c, Hardware: desc.Hardware,
		Ready: desc.Ready, From: desc.Task, Paused: desc.Paused, Why: desc.Why, Inactive: desc.Paused && usesSharedDisks(t, desc.Machine),
	}
	process, err := d.launch(ctx, t, c, r, &incoming{})
	if err != nil {
		return nil, err
	}
	vm, err := d.track(t, r, process)
	if err != nil {
		return nil, err
	}
	mon, err := vm.monitor(ctx)
	if err == nil {
		err = vm.checkFeatures(ctx, mon, desc)
	}
	if err != nil {
		return nil, err
	}
	disks, err := mirroredDisks(ctx, mon, t, m, desc.IdleFiles, true)
	if err != nil {
		return nil, err
	}
	return vm.listen(ctx, mon, &migration.Offer{Host: address, Machine: migration.Fingerprint(desc.Machine), AllFiles: true}, disks, desc)
}

func usesSharedDisks(t *drivers.Task, m *machine.Machine) bool {
	return storageNameOf(t) != "" || hasSharedVolume(m)
}

// listen makes QEMU accept the VM's disks and memory.
func (t *task) listen(ctx context.Context, mon *qmp.Monitor, o *migration.Offer, disks []migration.Disk, desc *description) (*migration.Offer, error) {
	paused, shared := desc.Paused, usesSharedDisks(t.spec, desc.Machine)
	// With post-copy, QEMU activates the disks as soon as it has the device state, even if another
	// host still owns them.
	o.PostCopy = !paused && !shared && t.config.GetMigration().GetPostCopy() != nil
	r := &migration.Receiver{
		Monitor: mon, Dir: string(t.dir), Disks: disks, Ports: t.d.cfg.MigrationPorts, Log: t.d.log.With("task", t.id),
		// A VM that stays paused would otherwise have no active local disks until it resumes.
		LateActivate: !paused || shared,
	}
	if !o.PostCopy {
		return o, r.Listen(ctx, o)
	}
	err := t.withUserfaultfd(func() error { return r.Listen(ctx, o) })
	if err == nil && !o.PostCopy {
		t.watchers.queueEvent(noPostCopy)
	}
	return o, err
}

// resumeIncoming resumes a migrated VM. If its QEMU is gone, the VM is booted from its disks,
// which are complete and no longer used by the source.
func (d *Driver) resumeIncoming(ctx context.Context, t *drivers.Task, r *record) (*drivers.Handle, error) {
	vm, err := d.track(t, r, nil)
	if err != nil {
		return nil, err
	}
	resumeCtx := ctx
	if vm.config.GetMigration().GetPostCopy() != nil { // QEMU may block on memory that never arrives
		timeoutCtx, cancel := context.WithTimeout(ctx, qmpTimeout)
		defer cancel()
		resumeCtx = timeoutCtx
	}
	err = vm.completeIncoming(resumeCtx)
	if err == nil {
		if r, err = vm.dir.record(); err != nil {
			return nil, err
		}
		vm.reportHardware(r)
		return r.handle(), nil
	}
	if ctx.Err() != nil {
		return nil, err
	}
	d.log.Error("cannot resume the migrated VM; booting it from its disks", "task", t.ID, "error", err)
	if err := d.destroy(ctx, t, preparedFile); err != nil {
		return nil, err
	}
	return d.Start(ctx, t)
}

func (t *task) completeIncoming(ctx context.Context) error {
	release, err := t.acquire(ctx)
	if err != nil {
		return err
	}
	defer t.recheck()
	defer release()
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	if err := migration.Wait(ctx, mon, "receiving the VM"); err != nil {
		return err
	}
	r, err := t.dir.record()
	if err != nil {
		return err
	}
	if r != nil && r.Phase == phaseReceiving {
		if err := t.adoptLease(ctx, r.From); err != nil {
			return err
		}
	}
	// This fails harmlessly if the VM has no disks or the server is already stopped.
	_ = mon.Run(ctx, "nbd-server-stop", nil, nil)
	if err := migration.RemoveNodes(ctx, mon); err != nil {
		return err
	}
	m, err := migration.Query(ctx, mon)
	if err != nil {
		return err
	}
	if m.InPostCopy() {
		deadline := time.Now().Add(t.config.GetMigration().GetPostCopy().AsDuration())
		if _, err := t.update(func(r *record) { r.RestBy = deadline }); err != nil {
			return err
		}
		t.watchers.emit("running on this node; post-copy is fetching the remaining memory")
	}
	if r, err = t.commitRunning(); err != nil {
		return err
	}
	if !r.Paused {
		if err := continueFrom(ctx, mon, "paused", "inmigrate", "prelaunch", "postmigrate"); err != nil {
			return err
		}
	}
	if m.InPostCopy() {
		return nil // the supervisor completes the migration
	}
	if err := migration.Reset(ctx, mon, string(t.dir)); err != nil {
		t.d.log.Warn("cannot reset migration settings", "task", t.id, "error", err)
	}
	return nil
}

// checkFeatures refuses an incoming VM whose guest would lose CPU features.
func (t *task) checkFeatures(ctx context.Context, mon *qmp.Monitor, source *description) error {
	lost, err := migration.MissingFeatures(ctx, mon)
	if err != nil {
		return err
	}
	why := ""
	if source.CPU != nil {
		cpu, err := guestCPU(ctx, mon, source.Machine)
		if err != nil {
			return err
		}
		why = cpu.Refuses(source.CPU)
	}
	if lost = without(lost, source.MissingFeatures); why == "" && len(lost) > 0 {
		why = "lacks CPU features that the guest has: " + strings.Join(lost, ", ")
	}
	if why == "" {
		return nil
	}
	return problem.New(problem.Conflict, "config.cpu.model", "the target node %s", why).
		WithRemedy("migrate to another node, or restart the VM with a CPU model that all nodes support")
}

// reportMissingFeatures emits a task event if the guest lacks features of its CPU model.
func (t *task) reportMissingFeatures(ctx context.Context) {
	model := t.config.GetCpu().GetModel()
	if model == "" {
		return
	}
	var missing []string
	mon, err := t.monitor(ctx)
	if err == nil {
		missing, err = migration.MissingFeatures(ctx, mon)
	}
	if err != nil {
		t.d.log.Warn("cannot query CPU features", "task", t.id, "error", err)
	} else if len(missing) > 0 {
		t.watchers.queueEvent("this node lacks features of CPU model " + model + ": " + strings.Join(missing, ", "))
	}
}
