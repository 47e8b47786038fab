package qemu

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
)

// Receive implements drivers.Migrator. It starts a QEMU with the source's hardware and empty
// disks, which waits for the VM.
func (d *Driver) Receive(ctx context.Context, t *drivers.Task, req *drivers.ReceiveRequest) ([]byte, error) {
	about := &description{}
	if err := readJSON(req.Description, "description", about); err != nil {
		return nil, err
	}
	if net.ParseIP(req.Address) == nil {
		return nil, problem.New(problem.Invalid, "address", "the node address %q is not an IP address", req.Address).
			WithRemedy("set the agent's address")
	}
	if err := d.undo(ctx, t); err != nil { // clean up an earlier attempt
		return nil, err
	}
	o, err := d.receive(ctx, t, about, req.Address)
	if err != nil {
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*killTime)
		defer cancel()
		return nil, errors.Join(asProblem(ctx, err), d.undo(cleanup, t))
	}
	return json.Marshal(o)
}

func (d *Driver) receive(ctx context.Context, t *drivers.Task, about *description, address string) (*offer, error) {
	if err := makePlace(t); err != nil {
		return nil, err
	}
	if err := stateDir(place(t)).write(originFile, &about.Origin); err != nil {
		return nil, err
	}
	if err := inheritFirmware(t, about.Machine); err != nil {
		return nil, err
	}
	p, err := d.prepare(ctx, t, nil, true)
	if err != nil {
		return nil, err
	}
	c, err := decode(t)
	if err != nil {
		return nil, err
	}
	in, err := d.input(ctx, t, c, p)
	if err != nil {
		return nil, err
	}
	in.Type = about.Machine.Type
	for _, n := range c.GetNics() { // the queue count follows the vCPU count at boot, not the current one
		n.Queues = uint32(about.Machine.Queues(n.GetName()))
	}
	m, err := machine.Build(*in)
	if err != nil {
		return nil, err
	}
	if about.Host != hostCPU(m) {
		return nil, problem.New(problem.Conflict, "config.cpu.model", "the guest uses the host CPU model, and this node has a different CPU").
			WithRemedy(`use a model that all nodes support, such as cpu { model = "EPYC-v4" }`)
	}
	if m, err = m.Like(about.Machine); err != nil {
		return nil, err
	}
	disableFeatures(m, about.MissingFeatures)
	r := &record{
		Version: handleVersion, Phase: receiving, Boot: bootID(), Started: time.Now(), Machine: m, Config: c,
		Ready: about.Ready, From: about.Task, Paused: about.Paused, Why: about.Why,
	}
	process, err := d.launch(ctx, t, c, r, &incoming{})
	if err != nil {
		return nil, err
	}
	known, err := d.takeUp(t, r, process)
	if err != nil {
		return nil, err
	}
	mon, err := known.monitor(ctx)
	if err == nil {
		err = known.checkFeatures(ctx, mon, about)
	}
	if err != nil {
		return nil, err
	}
	return known.listen(ctx, mon, &offer{Host: address, Machine: sumOfMachine(about.Machine)}, about.Paused)
}

// listen makes QEMU accept the VM's disks and memory.
func (t *task) listen(ctx context.Context, mon *qmp.Monitor, o *offer, paused bool) (*offer, error) {
	key := make([]byte, 32)
	_, _ = rand.Read(key) // it does not fail
	o.Key = hex.EncodeToString(key)
	if err := useKey(ctx, mon, t.spec, o.Key, "server"); err != nil {
		return nil, err
	}
	if err := t.export(ctx, mon, o); err != nil {
		return nil, err
	}
	var late []string
	shared := sharedOf(t.spec) != ""
	if !paused || shared {
		// The disks are this QEMU's when it runs, not before. One that stands still would
		// not have them until then.
		late = append(late, "late-block-activate")
	}
	// With post-copy QEMU takes the disks when it has the devices, be they another host's still.
	o.PostCopy = !paused && !shared && t.config.GetMigration().GetPostCopy() != nil
	err := prepareMove(ctx, mon, map[string]any{}, append(late, copying(o.PostCopy))...)
	var refused *qmp.Error
	if o.PostCopy && errors.As(err, &refused) {
		t.d.log.Warn("this host can have no post-copy", "task", t.id, "error", err)
		o.PostCopy = false
		err = prepareMove(ctx, mon, map[string]any{}, append(late, copying(false))...)
	}
	if err != nil {
		return nil, err
	}
	uri, err := t.d.cfg.MigrationPorts.uri(o.Host)
	if err != nil {
		return nil, err
	}
	if err := mon.Run(ctx, "migrate-incoming", map[string]string{"uri": uri}, nil); err != nil {
		return nil, err
	}
	m, err := askMigration(ctx, mon)
	if err != nil {
		return nil, err
	}
	if len(m.Sockets) == 0 {
		return nil, problem.New(problem.Unavailable, "", "QEMU does not say where it listens")
	}
	o.Memory = m.Sockets[0].Port
	return o, nil
}

// export opens a port for the disks. QEMU gets it open, for it does not tell which one it
// has chosen.
func (t *task) export(ctx context.Context, mon *qmp.Monitor, o *offer) error {
	disks, err := travellingOf(t.now)
	if err != nil || len(disks) == 0 {
		return err
	}
	l, err := t.d.cfg.MigrationPorts.listen(o.Host)
	if err != nil {
		return err
	}
	defer l.Close()
	listener, ok := l.(*net.TCPListener)
	if !ok {
		return problem.New(problem.Internal, "", "no TCP")
	}
	f, err := listener.File()
	if err != nil {
		return unavailable("listening for the machine's disks", err)
	}
	defer f.Close()
	o.Disks = portOf(listener.Addr().(*net.TCPAddr).Port) //nolint:forcetypeassert // a TCP listener's
	if err := mon.RunWithFile(ctx, "getfd", map[string]string{"fdname": moveID}, f, nil); err != nil {
		return err
	}
	addr := map[string]any{"type": "fd", "data": map[string]string{"str": moveID}}
	if err := mon.Run(ctx, "nbd-server-start", map[string]any{"addr": addr, "tls-creds": moveID}, nil); err != nil {
		return err
	}
	for _, d := range disks {
		err := mon.Run(ctx, "block-export-add", map[string]any{
			"type": "nbd", "id": moveID + "-" + d.image, "node-name": d.image, "name": d.image, "writable": true,
		}, nil)
		if err != nil {
			return err
		}
	}
	return nil
}

// resumeIncoming resumes a migrated VM. If its QEMU is gone, the VM is booted from its disks,
// which are complete and no longer used by the source.
func (d *Driver) arrive(ctx context.Context, t *drivers.Task, r *record) (*drivers.Handle, error) {
	known, err := d.takeUp(t, r, nil)
	if err != nil {
		return nil, err
	}
	beginning := ctx
	if known.config.GetMigration().GetPostCopy() != nil { // QEMU may block on memory that never arrives
		limited, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		beginning = limited
	}
	err = known.begin(beginning)
	if err == nil {
		if r, err = known.dir.record(); err != nil {
			return nil, err
		}
		return r.handle(), nil
	}
	if ctx.Err() != nil {
		return nil, err
	}
	d.log.Error("cannot resume the migrated VM; booting it from its disks", "task", t.ID, "error", err)
	if err := d.undo(ctx, t, preparedFile); err != nil {
		return nil, err
	}
	return d.Start(ctx, t)
}

func (t *task) begin(ctx context.Context) error {
	release, err := t.take(ctx)
	if err != nil {
		return err
	}
	defer t.look()
	defer release()
	mon, err := t.monitor(ctx)
	if err != nil {
		return err
	}
	if err := migrated(ctx, mon, "receiving the VM"); err != nil {
		return err
	}
	r, err := t.dir.record()
	if err != nil {
		return err
	}
	if r != nil && r.Phase == receiving {
		if err := t.comeHome(ctx, r.From); err != nil {
			return err
		}
	}
	// This fails harmlessly if the VM has no disks or the server is already stopped.
	_ = mon.Run(ctx, "nbd-server-stop", nil, nil)
	m, err := askMigration(ctx, mon)
	if err != nil {
		return err
	}
	if m.incomplete() {
		by := time.Now().Add(t.config.GetMigration().GetPostCopy().AsDuration())
		if _, err := t.update(func(r *record) { r.RestBy = by }); err != nil {
			return err
		}
		t.watch.tell("running on this node; post-copy is fetching the remaining memory")
	}
	if r, err = t.settle(); err != nil {
		return err
	}
	if !r.Paused {
		if err := goOnFrom(ctx, mon, "paused", "inmigrate", "prelaunch", "postmigrate"); err != nil {
			return err
		}
	}
	if m.incomplete() {
		return nil // the supervisor completes the migration
	}
	if err := endMove(ctx, mon, t.spec); err != nil {
		t.d.log.Warn("cannot reset migration settings", "task", t.id, "error", err)
	}
	return nil
}
