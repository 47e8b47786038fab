package sharedfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// CephFS is recognized by its virtual attributes, so that a pool of the type "mounted" has its quotas and
// snapshots too, with the kernel client or with ceph-fuse.

// cephUsage returns the total length of the files below a directory. It fails on other filesystems.
func cephUsage(dir string) (int64, error) {
	value := make([]byte, 32)
	n, err := unix.Getxattr(dir, "ceph.dir.rbytes", value)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimRight(string(value[:n]), "\x00"), 10, 64)
}

func isCephFS(dir string) bool {
	_, err := cephUsage(dir)
	return err == nil
}

func cephRefusal(action string, err error) error {
	if pathErr := new(fs.PathError); errors.As(err, &pathErr) {
		err = pathErr.Err // tenants see the message
	}
	return problem.New(problem.Unavailable, "", "cannot %s in CephFS: %w", action, err).
		WithRemedy(`the pool's Ceph user needs the permissions "rwps", and its source must not be inside a subvolume`)
}

// setQuota limits a volume if it is on CephFS. 0 removes the limit.
func setQuota(dir string, bytes int64) error {
	if !isCephFS(dir) {
		return nil
	}
	if err := unix.Setxattr(filepath.Join(dir, liveDir), "ceph.quota.max_bytes", []byte(strconv.FormatInt(bytes, 10)), 0); err != nil {
		return cephRefusal("set a quota", err)
	}
	return nil
}

// reserveSnapshots makes CephFS refuse snapshots below a directory. A task's own snapshots would hold space
// that no quota counts, and would keep the volume from being deleted.
func reserveSnapshots(live string) error {
	if !isCephFS(live) {
		return nil
	}
	if err := unix.Setxattr(live, "ceph.dir.subvolume", []byte("1"), 0); err != nil {
		return cephRefusal("create a subvolume", err)
	}
	return nil
}

func cephSnapshot(dir, name string) string { return filepath.Join(dir, liveDir, ".snap", name) }

func deleteCephSnapshot(dir, name string) error {
	if err := unix.Rmdir(cephSnapshot(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cephRefusal("delete a snapshot", err)
	}
	return nil
}

// deleteCephSnapshots deletes the snapshots of a volume that may not exist or be on CephFS.
func deleteCephSnapshots(dir string) error {
	if !isCephFS(filepath.Join(dir, liveDir)) {
		return nil
	}
	entries, err := os.ReadDir(cephSnapshot(dir, ""))
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "_") { // otherwise it is a snapshot of a directory above
			err = errors.Join(err, deleteCephSnapshot(dir, e.Name()))
		}
	}
	return err
}
