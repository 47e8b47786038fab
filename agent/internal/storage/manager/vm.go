package manager

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// VM is a started task that can use disks.
type VM struct {
	drivers.VolumeUser
	// ID is the driver's, and Task is the name in the group.
	ID, Task string
}

// userVM is a VM of an allocation that has claimed a disk.
type userVM struct {
	VM
	disk drivers.Volume
}

// vms returns the started VMs that may have an attachment as a disk.
func (m *Manager) vms(a *attachment) (all []userVM, err error) {
	if m.cfg.VMs == nil || !a.volume.isDisk() {
		return nil, nil
	}
	for _, alloc := range slices.Sorted(maps.Keys(a.Users)) {
		opened, err := a.opened(a.Users[alloc])
		if err != nil {
			return nil, err
		}
		for _, vm := range m.cfg.VMs(alloc) {
			all = append(all, userVM{vm, *opened.Disk})
		}
	}
	return all, nil
}

// retryUnknownVM converts the error for a VM that its driver does not know. Such a VM may be
// running, because the agent has not recovered it yet.
func retryUnknownVM(err error) error {
	if problem.Is(err, problem.NotFound) && problem.From(err).Field == "task" {
		return errNotRunning
	}
	return err
}

// eachVM calls do for the VMs that have an attachment as a disk, and returns their number.
func (m *Manager) eachVM(a *attachment, do func(userVM) error) (n int, err error) {
	vms, err := m.vms(a)
	for _, vm := range vms {
		if err := retryUnknownVM(do(vm)); err == nil {
			n++
		} else if !problem.Is(err, problem.NotFound) {
			return n, err
		}
	}
	return n, err
}

// quiesceVMs calls do while the VMs of a disk are quiesced, and with pause also paused.
func (m *Manager) quiesceVMs(ctx context.Context, a *attachment, pause bool, do func() error) error {
	vms, err := m.vms(a)
	if err != nil {
		return err
	}
	for _, vm := range vms {
		inner := do
		do = func() error { return vm.Quiesce(ctx, vm.ID, pause, inner) }
	}
	return retryUnknownVM(do())
}

// createIncoming creates the empty copy of a local disk that a live migration fills.
func (m *Manager) createIncoming(ctx context.Context, v *volume, c Claim) error {
	if !c.Incoming || !v.isDisk() || v.backend.Capabilities().Shared {
		return nil
	}
	var r recipe // the migration writes every sector, so none needs to be zeroed
	if v.spec.GetEncrypted() {
		r.fill = func(a *attachment) error { return a.writeHeader(ctx) }
	}
	_, err := m.build(ctx, v, r)
	return err
}

// Filled records that an allocation's disks are no longer blank. Call it before its VM starts.
func (m *Manager) Filled(ctx context.Context, alloc string) error {
	all, _ := m.attachments("") // Open has read those of the allocation
	for _, seen := range all {
		c, ok := seen.Users[alloc]
		if !ok || !c.Fill || !seen.volume.state.GetBlank() {
			continue
		}
		c.Fill = false
		if _, err := m.admit(ctx, c, nil); err != nil {
			return err
		}
		err := m.change(ctx, seen, func(a *attachment) {
			a.volume.access = proto.CloneOf(a.volume.access)
			a.volume.access.Volume.State.Blank = false
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// change modifies the current record of an attachment, if it still exists.
func (m *Manager) change(ctx context.Context, seen *attachment, edit func(*attachment)) error {
	return m.do(ctx, seen.Lock, func() error {
		a, err := m.load(seen.name())
		if a == nil {
			return err
		}
		edit(a)
		return a.save()
	})
}

// CloseDetached releases the disks of an allocation that its VM no longer has.
func (m *Manager) CloseDetached(ctx context.Context, alloc string, attached []drivers.Volume) error {
	all, _ := m.attachments("") // Close reports an unreadable record
	keep, detached := []string{""}, false
	for _, a := range all {
		c, ok := a.Users[alloc]
		if ok && a.volume.isDisk() && !slices.ContainsFunc(attached, func(v drivers.Volume) bool { return strings.HasSuffix(v.ID, "/"+a.Image.ID) }) {
			detached = true
		} else if ok {
			keep = append(keep, c.Name)
		}
	}
	if !detached {
		return nil
	}
	return m.Close(ctx, alloc, keep...)
}

// copies returns the writable attachments of a volume's data in all pools.
func (m *Manager) copies(v *volume) ([]*attachment, error) {
	all, err := m.attachments("")
	return slices.DeleteFunc(all, func(a *attachment) bool { return a.Image.ID != v.image.ID || a.Use.ReadOnly || len(a.Users) == 0 }), err
}

// isMoving reports whether the allocation has a second copy of a volume open. Until the leader has
// chosen one, a restarted VM could write to the copy that is about to be destroyed.
func (m *Manager) isMoving(c Claim) bool {
	all, _ := m.attachments("")
	return slices.ContainsFunc(all, func(a *attachment) bool { return a.Users[c.Alloc].Mirror && a.Users[c.Alloc].Name == c.Name })
}

// mirror opens v for the VM that writes to another copy, and waits until both are equal.
func (m *Manager) mirror(ctx context.Context, v *volume) error {
	copies, err := m.copies(v)
	if err = errors.Join(err, v.needKey()); err != nil {
		return err
	}
	errNoVM := problem.New(problem.Conflict, "", "volume %s is not the disk of exactly one running VM", v.image.Label).WithRemedy("move it again")
	i := slices.IndexFunc(copies, func(a *attachment) bool { return a.volume.key != v.key })
	if i < 0 || len(copies[i].Users) != 1 || !v.isDisk() {
		return errNoVM
	}
	c := slices.Collect(maps.Values(copies[i].Users))[0]
	c.Mirror, c.Incoming, c.Fill = true, false, false
	target, err := locked(ctx, m, v.key, func() (*attachment, error) {
		defer m.wakeMonitor()
		if a, err := m.load(v.key); err != nil || a != nil && a.Ready && a.Lost == "" && a.Users[c.Alloc].Mirror {
			return a, err // joining again would take the mirror's client for another node's
		}
		return m.join(ctx, v, c)
	})
	if err != nil {
		return err
	}
	n, err := m.eachVM(target, func(vm userVM) error { return vm.MirrorVolume(ctx, vm.ID, vm.disk) })
	if err == nil && n != 1 {
		return errNoVM
	}
	return err
}

// pivot makes the VM use only v, and closes the other copies.
func (m *Manager) pivot(ctx context.Context, v *volume) error {
	copies, err := m.copies(v)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(copies, func(a *attachment) bool { return a.volume.key == v.key })
	if i >= 0 {
		if _, err := m.eachVM(copies[i], func(vm userVM) error { return vm.SwitchVolume(ctx, vm.ID, vm.disk) }); err != nil {
			return err
		}
	}
	for _, other := range copies {
		for alloc := range other.Users {
			if other.volume.key != v.key {
				err = errors.Join(err, m.do(ctx, other.Lock, func() error { return m.leave(ctx, other.name(), alloc) }))
			}
		}
	}
	if err != nil || i < 0 {
		return err
	}
	return m.change(ctx, copies[i], func(a *attachment) {
		for alloc, c := range a.Users {
			c.Mirror = false
			a.Users[alloc] = c
		}
		a.Unreported = len(a.Clients) > 0
	})
}
