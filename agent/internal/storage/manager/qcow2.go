package manager

import (
	"context"
	"sync"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// A qcow2 image holds its size and snapshots, so the QEMU that writes to it changes them (see storage.Qcow2Store). The
// callers of the methods in this file hold the volume's lock, except for excludeEdits and those that lock snapshots.

// isQcow2 reports whether a volume's pool stores it as qcow2.
func (v *volume) isQcow2(ctx context.Context) (bool, error) {
	if store, ok := v.backend.(storage.Qcow2Store); ok {
		return store.IsQcow2(ctx, v.image)
	}
	return false, nil
}

// lockSnapshots keeps other nodes from reading and changing the snapshots of a qcow2 volume until unlock is called.
func (v *volume) lockSnapshots(ctx context.Context) (unlock func(), err error) {
	locker, ok := v.backend.(storage.SnapshotLocker)
	if !ok {
		return func() {}, nil
	}
	if qcow2, err := v.isQcow2(ctx); !qcow2 {
		return func() {}, err
	}
	return locker.LockSnapshots(ctx, v.image)
}

// withLockedSnapshots calls f with the lock of lockSnapshots.
func (v *volume) withLockedSnapshots(ctx context.Context, f func() error) error {
	unlock, err := v.lockSnapshots(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return f()
}

// editThroughVM calls edit for the VM that writes to a qcow2 volume, if there is one. It returns the image with which
// the backend completes the change.
func (m *Manager) editThroughVM(v *volume, edit func(drivers.Qcow2User, userVM) error) (storage.Image, error) {
	img := v.image
	a, err := m.load(v.key)
	if err != nil {
		return img, err
	}
	if a == nil {
		readers, err := m.load(v.key + readOnlySuffix)
		img.ReadersOnly = readers != nil
		return img, err
	}
	if a.Ready {
		_, err = m.eachVM(a, func(vm userVM) error {
			if d, ok := vm.VolumeUser.(drivers.Qcow2User); ok {
				return edit(d, vm)
			}
			return nil
		})
	}
	return img, err
}

// checkSoleUse refuses a reader next to a writer of a qcow2 disk in a shared pool, because QEMU's lock does not. The
// servers keep them from being on different nodes.
func (m *Manager) checkSoleUse(ctx context.Context, a *attachment) error {
	v, other := a.volume, a.volume.key
	if _, shared := v.backend.(storage.SnapshotLocker); !shared || !a.Use.VM {
		return nil
	}
	if !a.Use.ReadOnly {
		other += readOnlySuffix
	}
	if conflict, err := m.load(other); conflict == nil || err != nil {
		return err
	}
	if qcow2, err := v.isQcow2(ctx); !qcow2 {
		return err
	}
	return problem.New(problem.Unavailable, "", "volume %s cannot have a read-only VM and a writing VM at once", v.image.Label).WithRemedy("stop the other VM's job, or clone the volume")
}

func (m *Manager) growQcow2(ctx context.Context, v *volume) error {
	img, err := m.editThroughVM(v, func(_ drivers.Qcow2User, vm userVM) error {
		vm.disk.SizeMiB = uint64(v.bytes() >> 20)
		return vm.UpdateVolume(ctx, vm.ID, vm.disk)
	})
	if err != nil {
		return err
	}
	return v.backend.Grow(ctx, img)
}

func (m *Manager) snapshotQcow2(ctx context.Context, v *volume, backend storage.Snapshotter, s storage.Snapshot) error {
	return v.withLockedSnapshots(ctx, func() error {
		img, err := m.editThroughVM(v, func(d drivers.Qcow2User, vm userVM) error { return d.SnapshotVolume(ctx, vm.ID, vm.disk, s.Tag()) })
		if err == nil {
			_, err = backend.Snapshot(ctx, img, s.Name)
		}
		return err
	})
}

// deleteSnapshot deletes a snapshot of a volume in any format.
func (m *Manager) deleteSnapshot(ctx context.Context, v *volume, backend storage.Snapshotter, s storage.Snapshot) error {
	store, ok := backend.(storage.Qcow2Store)
	if !ok {
		return backend.DeleteSnapshot(ctx, v.image, s)
	}
	if tagged, err := store.HasTag(ctx, v.image, s); err != nil {
		return err
	} else if !tagged {
		return backend.DeleteSnapshot(ctx, v.image, s)
	}
	// The VM would reuse the clusters that the reader expects.
	if reader, err := m.load(v.readLock() + orderSuffix); err != nil {
		return err
	} else if reader != nil && reader.Use.Snapshot.Name == s.Name {
		return problem.New(problem.Unavailable, "", "an export or a copy is reading the snapshot of volume %s", v.image.Label).WithRemedy("wait until it has finished")
	}
	return v.withLockedSnapshots(ctx, func() error {
		img, err := m.editThroughVM(v, func(d drivers.Qcow2User, vm userVM) error {
			return d.DeleteVolumeSnapshot(ctx, vm.ID, vm.disk, s.Tag())
		})
		if err != nil {
			return err
		}
		return backend.DeleteSnapshot(ctx, img, s)
	})
}

// excludeEdits keeps the snapshots of a qcow2 volume from changing until resume is first called.
func (m *Manager) excludeEdits(ctx context.Context, v *volume) (resume func(), err error) {
	if qcow2, err := v.isQcow2(ctx); !qcow2 {
		return func() {}, err
	}
	unlock, err := m.locks.Lock(ctx, v.key)
	if err != nil {
		return nil, err
	}
	return sync.OnceFunc(unlock), nil
}
