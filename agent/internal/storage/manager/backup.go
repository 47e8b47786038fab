package manager

import (
	"context"
	"io"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/extents"
	"github.com/berthd/berth/internal/backup"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func backupAccess(order *berthv1.VolumeOrder) *berthv1.BackupAccess {
	return &berthv1.BackupAccess{Target: order.GetBackupTarget(), Credentials: order.GetBackupCredentials(), Scope: order.GetBackupScope()}
}

func (m *Manager) repository(order *berthv1.VolumeOrder) (*backup.Repository, error) {
	return backup.OpenAccess(backupAccess(order), order.GetAccess().GetVolume().GetNamespace(), m.backupCache())
}

func (m *Manager) backupCache() string { return filepath.Join(m.cfg.DataDir, "backup-cache") }

// serveTarget serves the orders that need a backup target but no pool.
func (m *Manager) serveTarget(ctx context.Context, order *berthv1.VolumeOrder) (*berthv1.VolumeResult, error) {
	if order.GetAction() == berthv1.VolumeOrder_list_repositories {
		all, err := backup.Repositories(ctx, backupAccess(order))
		return &berthv1.VolumeResult{Repositories: all}, err
	}
	r, err := m.repository(order)
	if err != nil {
		return nil, err
	}
	switch v := order.GetAccess().GetVolume(); order.GetAction() {
	case berthv1.VolumeOrder_backup:
		return nil, r.Create(ctx)
	case berthv1.VolumeOrder_verify_repository:
		return nil, r.Check(ctx)
	case berthv1.VolumeOrder_adopt_backups:
		return nil, r.Adopt(ctx, order.GetName())
	case berthv1.VolumeOrder_list_stored:
		all, err := r.Stored(ctx)
		return &berthv1.VolumeResult{Stored: all}, err
	case berthv1.VolumeOrder_list_backups:
		all, err := r.VolumeBackups(ctx, v.GetName(), v.GetState().GetId())
		return &berthv1.VolumeResult{Backups: all}, err
	case berthv1.VolumeOrder_verify_backup:
		found, err := r.Find(ctx, v.GetName(), order.GetName())
		if err != nil {
			return nil, err
		}
		return &berthv1.VolumeResult{Backups: []*berthv1.VolumeBackup{found.VolumeBackup}}, found.Verify(ctx)
	default:
		return nil, errUnsupported(order)
	}
}

// backUp backs up a temporary snapshot.
func (m *Manager) backUp(ctx context.Context, v *volume, order *berthv1.VolumeOrder) (*berthv1.VolumeResult, error) {
	r, err := m.repository(order)
	if err == nil && v.isDisk() {
		err = v.needRecordedSize(ctx)
	}
	if err != nil {
		return nil, err
	}
	saved := make(chan *berthv1.VolumeBackup, 1) // the function may outlive ReadSnapshot
	err = m.ReadSnapshot(ctx, v.access, "", func(path string) error {
		content := backup.Content{Dir: path, SizeMiB: uint64(v.bytes() >> 20)}
		if v.isDisk() {
			content.Disk = func(ctx context.Context, w io.Writer) error {
				head := exec.CommandContext(ctx, "head", "-c", strconv.FormatInt(v.bytes(), 10), path)
				head.Stdout = w
				return storage.Wait(ctx, head)
			}
		}
		b, err := r.SaveVolume(ctx, v.access.GetVolume(), content)
		saved <- b
		return err
	})
	if err != nil {
		return nil, err
	}
	return &berthv1.VolumeResult{Backups: []*berthv1.VolumeBackup{<-saved}}, nil
}

// restore creates a volume from a backup. The caller holds its lock.
func (m *Manager) restore(ctx context.Context, v *volume, order *berthv1.VolumeOrder) (*berthv1.VolumeResult, error) {
	r, err := m.repository(order)
	if err != nil {
		return nil, err
	}
	name, id, _ := strings.Cut(v.spec.GetRestore(), "@")
	found, err := r.Find(ctx, name, id)
	if err == nil {
		err = found.CheckContent(v.isDisk())
	}
	if err == nil {
		err = v.fit(int64(min(found.GetSizeMib(), maxSizeMiB))<<20, "the backup")
	}
	if err != nil {
		return nil, err
	}
	return m.fill(ctx, v, func(path string) error {
		if !v.isDisk() {
			return found.RestoreDir(ctx, path)
		}
		return found.RestoreDisk(ctx, extents.Write, path, true)
	})
}
