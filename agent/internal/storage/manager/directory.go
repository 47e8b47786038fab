package manager

import (
	"cmp"
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage/directory"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// isDirectory reports whether a volume has no size. Tasks mount its directory itself, without the layers of package stack.
func (v *volume) isDirectory() bool { return v.state.GetDirectory() }

// isTree reports whether a volume's image is a tree of files.
func (v *volume) isTree() bool { return v.isShared() || v.isDirectory() }

func (m *Manager) directories() *directory.Backend { return directory.New(m.cfg.DataDir, m.log) }

// serveDirectory performs an order for a directory.
func (m *Manager) serveDirectory(ctx context.Context, v *volume, order *berthv1.VolumeOrder, stream Stream) (*berthv1.VolumeResult, error) {
	query, cancel := context.WithTimeoutCause(ctx, queryTimeout, notResponding(localPool))
	defer cancel()
	b := m.directories()
	var disks []*berthv1.InstanceDisk
	var err error
	switch order.GetAction() {
	case berthv1.VolumeOrder_create:
		disks, err = locked(ctx, m, v.key, func() ([]*berthv1.InstanceDisk, error) {
			result, err := m.createDirectory(ctx, v, order, stream)
			return result.GetDisks(), m.linked(v, err)
		})
	case berthv1.VolumeOrder_receive:
		err = m.do(ctx, v.key, func() error { return m.linked(v, m.receiveDirectory(ctx, v, stream)) })
	case berthv1.VolumeOrder_send:
		err = m.sendDirectory(ctx, v, stream)
	case berthv1.VolumeOrder_relabel:
		err = m.do(query, v.key, func() error { return m.linked(v, b.Find(v.image)) })
	case berthv1.VolumeOrder_stat:
		return locked(query, m, "stat/"+v.key, func() (*berthv1.VolumeResult, error) { return m.statDirectory(query, v) })
	case berthv1.VolumeOrder_inspect:
		err = m.do(query, v.key, func() error { return cmp.Or(b.Find(v.image), m.checkUnattached(v)) })
		if v.state.GetInstance() != nil && err == nil {
			return &berthv1.VolumeResult{Disks: vmDisksIn(b.Path(v.image))}, nil
		}
	case berthv1.VolumeOrder_destroy_shared:
		err = m.do(ctx, v.key, func() error { return m.destroyShared(v.state.GetInstance().GetShared()) })
	case berthv1.VolumeOrder_destroy:
		err = m.do(ctx, v.key, func() error { return m.destroy(ctx, v) })
	case berthv1.VolumeOrder_restrict:
		m.stopWriters(v)
	case berthv1.VolumeOrder_delete_files:
		return m.deleteFiles(ctx, v, order.GetPaths())
	case berthv1.VolumeOrder_backup:
		return m.backUp(ctx, v, order)
	case berthv1.VolumeOrder_adopt_directory:
		err = m.do(query, v.key, func() error { return b.Adopt(v.image) })
	case berthv1.VolumeOrder_release_directory:
		err = m.do(query, v.key, func() error { return b.Release(v.image) })
		m.cfg.OnChange()
	default:
		err = errUnsupported(order)
	}
	if err != nil {
		return nil, err
	}
	return &berthv1.VolumeResult{Disks: disks, Handle: map[string]string{storagekind.PathHandle: b.Path(v.image)}}, nil
}

// linked returns err, and if that is nil, brings a directory's link up to date. Only operators use the link, so
// that cannot fail an order.
func (m *Manager) linked(v *volume, err error) error {
	if err != nil || v.state.GetInstance() != nil { // the content of such a volume has no fixed place
		return err
	}
	update := m.directories().Link
	if v.state.GetDeleteTime() != nil {
		update = m.directories().Unlink
	}
	if err := update(v.image); err != nil {
		m.log.Warn("cannot update the link to a directory", "volume", v.image.Label, "error", err)
	}
	return nil
}

// checkUnattached refuses a directory that a task has open.
func (m *Manager) checkUnattached(v *volume) error {
	a, err := m.load(v.key)
	if a != nil || v.state.GetInstance() == nil && m.directories().Borrower(v.image) != "" {
		return problem.New(problem.Conflict, "adopt", "a workload on node %s still has the data open", m.cfg.NodeName).WithRemedy("stop it, and try again")
	}
	return err
}

// createDirectory creates a directory that is empty or restored. An empty one needs no mount, and so no privileges.
func (m *Manager) createDirectory(ctx context.Context, v *volume, order *berthv1.VolumeOrder, stream Stream) (*berthv1.VolumeResult, error) {
	if v.spec.GetRestore() != "" {
		return m.restore(ctx, v, order, stream)
	}
	uid, gid, mode, err := permissions(v.spec.GetOwner(), v.spec.GetMode())
	if err != nil {
		return nil, err
	}
	return m.build(ctx, v, recipe{fill: func(a *attachment) error {
		f, err := os.Open(a.Device.Path)
		if err != nil {
			return err
		}
		defer f.Close()
		return errors.Join(f.Chown(uid, gid), unix.Fchmod(int(f.Fd()), mode), f.Sync())
	}})
}
