package qemu

import (
	"errors"
	"fmt"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// What keeps a machine, or its memory, where it is.

// mayMove gives the record of a machine that can move now.
func (t *task) mayMove() (*record, error) {
	r, err := t.dir.record()
	if err != nil || r == nil {
		return nil, errors.Join(err, notFound(t.id))
	}
	if r.Phase == suspended {
		return nil, asleep()
	}
	if r.Config.GetTpm() && sharedOf(t.spec) != "" {
		return nil, problem.New(problem.Unsupported, "config.tpm", "the machine's TPM is on storage that both nodes have, and only one can have it open").
			WithRemedy("stop it and start it elsewhere: berth alloc stop -reschedule")
	}
	if t.spec.Network.Bridge != "" {
		return nil, problem.New(problem.Unsupported, "network.mode", "the VM's address belongs to this node's bridge").
			WithRemedy("stop it and start it elsewhere: berth alloc stop -reschedule")
	}
	if r.Plugging != nil {
		return nil, problem.New(problem.Unavailable, "", "something is being plugged into the machine")
	}
	if r.Machine == nil || len(r.Machine.Passthrough) > 0 {
		return nil, problem.New(problem.Unsupported, "", "the machine has devices of its host, which stay there").
			WithRemedy("stop it and start it elsewhere: berth alloc stop -reschedule")
	}
	if err := memoryMayLeave(r); err != nil {
		return nil, err
	}
	index, err := t.snapshots()
	if err != nil {
		return nil, err
	}
	if disks, err := travellingOf(t.now); err != nil {
		return nil, err
	} else if len(index.List) > 0 && len(disks) > 0 {
		return nil, problem.New(problem.Conflict, "", "the machine has snapshots, which lie inside its disks and would stay behind").
			WithRemedy("delete them first: berth alloc snapshot delete")
	}
	return r, nil
}

// asleep is why a suspended machine stays where it is.
func asleep() *problem.Error {
	return problem.New(problem.Conflict, "", "the machine is suspended: its memory is a file of this node").WithRemedy("resume it first")
}

// tellStays has observers know what keeps the machine from moving, if anything lasting does; the
// caller has the turn.
func (t *task) tellStays() {
	var stays *problem.Error
	if _, err := t.mayMove(); problem.Is(err, problem.Conflict) || problem.Is(err, problem.Unsupported) {
		stays = problem.From(err)
	}
	t.watch.change("", func(c *drivers.Condition) { c.Stays = stays })
}

// memoryMayLeave refuses what QEMU can neither write to a file nor send: how far the host's devices and
// its own NVMe drives are.
func memoryMayLeave(r *record) error {
	if r.Machine != nil && len(r.Machine.Passthrough) > 0 {
		return problem.New(problem.Unsupported, "resources.devices", "the machine has devices of its host, whose state cannot be kept")
	}
	for i, d := range r.Config.GetDisks() {
		if d.GetBus() == "nvme" {
			return problem.New(problem.Unsupported, fmt.Sprintf("config.disk[%d].bus", i), "QEMU does not keep the state of an NVMe drive, which the disk %q is", d.GetName()).
				WithRemedy(`use bus = "virtio" or "scsi"`)
		}
	}
	return nil
}
