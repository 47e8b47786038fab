package manager

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/image/diskimage"
	"github.com/berthd/berth/internal/lib/bytesize"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/storage/storagekind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// diskUsage is the allocated space of VM disks in bytes, and the part of it that their internal snapshots keep.
type diskUsage struct {
	used, snapshots int64
	// incomplete is set if a disk could not be measured.
	incomplete bool
}

// add measures the disks in a task's disk directory.
func (u *diskUsage) add(dir string) {
	files, err := persist.DiskFiles(dir)
	for _, name := range files {
		err = errors.Join(err, u.addFile(filepath.Join(dir, name)))
	}
	u.incomplete = u.incomplete || err != nil
}

func (u *diskUsage) addFile(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return err
	}
	allocated := st.Blocks * 512
	u.used += allocated
	if _, format := persist.SplitDiskFile(path); format == "qcow2" {
		held, err := diskimage.SnapshotBytes(f, st.Size, allocated)
		if err != nil { // the VM may be changing the tables
			held = allocated
		}
		u.snapshots += held
	}
	return nil
}

// report adds the usage in one pool to a result. After an incomplete measurement, the recorded values stay.
func (u *diskUsage) report(result *berthv1.VolumeResult, v *volume, pool string) {
	result.Survey.SnapshotMib += bytesize.CeilMiB(u.used - u.snapshots)
	set := func(key string, bytes int64) {
		if recorded := v.state.GetHandle()[key]; u.incomplete && recorded != "" {
			result.Handle[key] = recorded
		} else if bytes > 0 {
			result.Handle[key] = strconv.FormatUint(storagekind.Charge(bytesize.CeilMiB(bytes)), 10)
		}
	}
	if set(storagekind.SnapshotsHandle+pool, u.snapshots); pool != localPool {
		set(storagekind.SharedHandle+pool, u.used)
	}
}

// statDirectory measures a directory. For an instance's volume, it also reports what the VM disks take in each pool.
func (m *Manager) statDirectory(ctx context.Context, v *volume) (*berthv1.VolumeResult, error) {
	b, result := m.directories(), &berthv1.VolumeResult{Handle: map[string]string{}, Survey: &berthv1.VolumeSurvey{}}
	for pool, u := range m.measureShared(v.state.GetInstance().GetShared()) {
		u.report(result, v, pool)
	}
	if v.state.GetInstance() != nil && v.state.GetPool() != localPool { // all data is on shared storage
		return result, nil
	}
	if err := m.linked(v, b.Find(v.image)); err != nil { // the node may have missed a rename
		return nil, err
	}
	if v.state.GetInstance() != nil {
		root, u := b.Path(v.image), &diskUsage{}
		if b.Borrower(v.image) != "" {
			root = persist.DiskRoot(root)
		}
		for _, task := range persist.DiskTasks(root) {
			u.add(persist.DiskDir(root, task))
		}
		u.report(result, v, localPool)
	}
	usage, err := b.Stat(ctx, v.image)
	result.UsedMib, result.Handle[storagekind.PathHandle] = bytesize.CeilMiB(usage.Used), b.Path(v.image)
	return result, err
}

// measureShared returns the usage of an instance's directories by storage.
func (m *Manager) measureShared(dirs []*berthv1.SharedDirectory) map[string]*diskUsage {
	all := map[string]*diskUsage{}
	for _, d := range dirs {
		u := cmp.Or(all[d.GetStorage()], &diskUsage{})
		all[d.GetStorage()] = u
		if _, dir, err := m.sharedDir(d); err == nil {
			u.add(dir)
		} else {
			u.incomplete = true
		}
	}
	return all
}
