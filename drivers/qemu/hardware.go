package qemu

import (
	"context"
	"path/filepath"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hardwareFile holds a machine.Hardware in the VM's home directory.
const hardwareFile = "hardware.json"

// storedHardware returns the content of a VM's hardwareFile, and reports whether it exists.
func storedHardware(t *drivers.Task) (h machine.Hardware, found bool, err error) {
	found, err = stateDir(homeDir(t)).read(hardwareFile, &h)
	return h, found, err
}

// prepareHardware stores the VM's hardware. It precedes prepareIdentity, because an identity without
// hardware marks a VM of an earlier release.
func (p *preparer) prepareHardware(ctx context.Context) error {
	h, found, err := storedHardware(p.t)
	if err != nil || found || p.migrating {
		return err
	}
	if previous := p.t.Platform.GetPrevious(); previous != nil {
		h.Accel = previous.GetAccel()
	} else if exists(filepath.Join(p.home, identityFile)) && !p.d.host.get(ctx).KVM {
		h.Accel = berthv1.AccelTCG
	}
	return stateDir(p.home).write(hardwareFile, &h)
}

// noteHardware stores the hardware that a started or adopted VM has, and reports it to observers.
func (t *task) noteHardware(r *record) error {
	stored, found, err := storedHardware(t.spec)
	if err != nil || r.Machine == nil {
		return err
	}
	h := stored
	if r.Phase != phaseStopped || !found {
		h.Accel = r.Machine.Accel
	}
	if h != stored {
		if err := stateDir(homeDir(t.spec)).write(hardwareFile, &h); err != nil {
			return err
		}
	}
	t.watchers.change("", func(c *drivers.Condition) { c.Hardware = &berthv1.VMHardware{Accel: h.Accel} })
	return nil
}

// reportHardware is like noteHardware, for callers that must not fail a VM that is already running.
func (t *task) reportHardware(r *record) {
	if err := t.noteHardware(r); err != nil {
		t.d.log.Error("cannot record the VM's hardware", "task", t.id, "error", err)
	}
}
