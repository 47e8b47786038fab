package qemu

import (
	"cmp"
	"context"
	"path/filepath"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/internal/vm/vmdefault"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A VM's hardware is stored next to its identity at the first boot. Its version and machine type are also in
// every snapshot, backup and state volume. Its generation ID is in none of them, so a copy never has the ID of
// its original.

// hardwareFile holds a machine.Hardware in the VM's home directory.
const hardwareFile = "hardware.json"

// savedHardware is the part of a VM's hardware that belongs to the content of its disks.
type savedHardware struct {
	Version uint32 `json:"version"`
	Type    string `json:"type,omitempty"`
}

// storedHardware returns the content of a VM's hardwareFile, and reports whether it exists. A VM that has just got
// its first disk on shared storage, or has just migrated, has the file only in its local directory.
func storedHardware(t *drivers.Task) (h machine.Hardware, found bool, err error) {
	if found, err = stateDir(homeDir(t)).read(hardwareFile, &h); !found && err == nil {
		found, err = stateDir(localDir(t)).read(hardwareFile, &h)
	}
	return h, found, err
}

// storeHardware writes a VM's hardwareFile, unless that would change nothing.
func storeHardware(t *drivers.Task, h machine.Hardware) error {
	var stored machine.Hardware
	if found, err := stateDir(homeDir(t)).read(hardwareFile, &stored); err != nil || found && stored == h {
		return err
	}
	return stateDir(homeDir(t)).write(hardwareFile, &h)
}

// saveHardware returns what a copy of a VM records of its hardware, or nil if none is stored.
func saveHardware(t *drivers.Task) (*savedHardware, error) {
	h, found, err := storedHardware(t)
	if !found {
		return nil, err
	}
	return &savedHardware{h.Version, h.Type}, nil
}

// install makes s, unless it is nil, the VM's hardware. The generation ID does not change.
func (s *savedHardware) install(t *drivers.Task) error {
	if s == nil {
		return nil
	}
	h, found, err := storedHardware(t)
	if err != nil {
		return err
	} else if !found {
		h = inheritedHardware(t)
	}
	h.Version, h.Type = cmp.Or(s.Version, h.Version), cmp.Or(s.Type, h.Type)
	return storeHardware(t, h)
}

// inheritedHardware returns what a VM without a hardwareFile keeps of its previous allocation. A root volume
// outlives that file, so the guest is still the same.
func inheritedHardware(t *drivers.Task) machine.Hardware {
	previous := t.Platform.GetPrevious()
	if !bootsFromVolume(t) {
		return machine.Hardware{Accel: previous.GetAccel()}
	}
	return machine.Hardware{
		Version: previous.GetVersion(), Type: previous.GetMachineType(), GenerationID: previous.GetGenerationId(), Accel: previous.GetAccel(),
		RewindTimeMs: previous.GetRewindTimeMs(),
	}
}

// hasBooted reports whether a VM without a hardwareFile may have run before, as under an earlier release.
func hasBooted(t *drivers.Task, c *berthv1.QemuConfig) bool {
	disks, _ := disksOf(c) // Prepare reports an invalid config
	switch {
	case exists(filepath.Join(homeDir(t), identityFile)):
		return true
	case len(disks) == 0:
		return false
	}
	if v := volumeOf(t, disks[0].GetVolume()); v != nil {
		return !v.Blank
	}
	return existingFormat(homeDir(t), disks[0]) != "" || existingFormat(localDir(t), disks[0]) != ""
}

// hardwareFor returns the hardware with which a VM boots next.
func (d *Driver) hardwareFor(ctx context.Context, t *drivers.Task, c *berthv1.QemuConfig) (machine.Hardware, error) {
	h, found, err := storedHardware(t)
	host := d.host.get(ctx)
	if !found {
		h = inheritedHardware(t)
		if !hasBooted(t, c) {
			h.Version = cmp.Or(h.Version, min(t.Platform.GetHardwareVersion(), berthv1.NewestHardware))
		} else if exists(filepath.Join(homeDir(t), identityFile)) && !host.KVM { // earlier releases emulated without permission
			h.Accel = cmp.Or(h.Accel, berthv1.AccelTCG)
		}
	}
	for _, v := range t.Volumes {
		if !v.ReadOnly && v.RewindTimeMs > h.RewindTimeMs {
			h.GenerationID, h.RewindTimeMs = "", v.RewindTimeMs
		}
	}
	if h = h.With(c, host, t.Platform.GetMachineTypes()); !h.Modern() {
		h.GenerationID = ""
	} else if h.GenerationID == "" {
		h.GenerationID = uuid.NewString()
	}
	return h, err
}

// settleHardware is like hardwareFor, and stores the result.
func (d *Driver) settleHardware(ctx context.Context, t *drivers.Task, c *berthv1.QemuConfig) (machine.Hardware, error) {
	h, err := d.hardwareFor(ctx, t, c)
	if err != nil {
		return h, err
	}
	return h, storeHardware(t, h)
}

// prepareHardware stores the VM's hardware. It precedes the other steps, because an identity or a disk without
// hardware marks a VM of an earlier release.
func (p *preparer) prepareHardware(ctx context.Context) (err error) {
	if !p.migrating {
		_, err = p.d.settleHardware(ctx, p.t, p.c)
	}
	return err
}

// hardware returns the hardware that the record's QEMU was launched with. Earlier releases did not record it.
func (r *record) hardware() machine.Hardware {
	h := r.Hardware
	h.Version, h.Type, h.Accel = max(h.Version, berthv1.OriginalHardware), r.Machine.Type, r.Machine.Accel
	return h
}

// renewGeneration gives the VM a new generation ID for its next launch. It must precede every change that returns
// the VM to an earlier state. The caller holds the operation lock.
func (t *task) renewGeneration() error {
	h, _, err := storedHardware(t.spec)
	if err != nil || h.GenerationID == "" {
		return err
	}
	h.GenerationID = uuid.NewString()
	if err := storeHardware(t.spec, h); err != nil {
		return err
	}
	t.publishHardware(h, false) // QEMU is about to be replaced
	return nil
}

// reportHardware stores what a started or adopted VM has, and reports it to observers. It only logs a failure,
// because the VM is already running.
func (t *task) reportHardware(r *record) {
	if r.Machine == nil {
		return
	}
	h, found, err := storedHardware(t.spec)
	if !found {
		h = r.hardware()
	} else if r.Phase != phaseStopped {
		h.Accel = r.Machine.Accel
	}
	if err == nil {
		err = storeHardware(t.spec, h)
	}
	if err != nil {
		t.d.log.Error("cannot record the VM's hardware", "task", t.id, "error", err)
	}
	t.publishHardware(h, t.d.startedAsRoot(r))
}

func (t *task) publishHardware(h machine.Hardware, startedAsRoot bool) {
	var defaultUUID string
	if id, err := identityOf(t.spec); err == nil { // otherwise the next boot reports the error
		defaultUUID = vmdefault.UUID(id.ID)
	}
	t.watchers.change("", func(c *drivers.Condition) {
		c.Hardware = &berthv1.VMHardware{
			Version: h.Version, MachineType: h.Type, GenerationId: h.GenerationID, RewindTimeMs: h.RewindTimeMs, Accel: h.Accel,
			Cpu: c.Hardware.GetCpu(), StartedAsRoot: startedAsRoot, DefaultUuid: defaultUUID,
		}
	})
}

// publishCPU reports what the guest needs from the CPU of a migration's target, once for each QEMU. It omits what
// the host's own probe lacks, such as a flag that only the config turns on, so that an equal host always qualifies.
func (s *supervisor) publishCPU(ctx context.Context, m *machine.Machine) {
	if s.cpuPublished || m == nil {
		return
	}
	var cpu *berthv1.VMCPU
	if host := s.t.d.host.get(ctx); host.Describes(m) {
		guest, err := guestCPU(ctx, s.mon, m)
		if err != nil {
			return // the next check tries again, and a migration reports the error
		}
		cpu = guest.Common(host.CPU)
		cpu.Vendor = host.CPU.GetVendor() // an emulated model has its own
	}
	s.cpuPublished = true
	s.t.watchers.change("", func(c *drivers.Condition) {
		c.Hardware = proto.CloneOf(cmp.Or(c.Hardware, &berthv1.VMHardware{}))
		c.Hardware.Cpu = cpu
	})
}
