package sharedfs

import (
	"errors"
	"fmt"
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

const (
	quotaAttribute = "ceph.quota.max_bytes"
	// bytesPerFile bounds the number of files, because empty ones would fill the cluster without using the quota.
	bytesPerFile = 4 << 10
)

// cephUsage returns the total length of the files below a directory. It fails on other filesystems.
func cephUsage(dir string) (int64, error) { return cephNumber(dir, "ceph.dir.rbytes") }

func cephNumber(dir, attribute string) (int64, error) {
	value := make([]byte, 32)
	n, err := unix.Getxattr(dir, attribute, value)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimRight(string(value[:n]), "\x00"), 10, 64)
}

// isCephFS reports whether a directory exists and is on CephFS. It fails if that is unknown.
func isCephFS(dir string) (bool, error) {
	_, err := cephUsage(dir)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOENT) {
		return false, nil
	} else if err != nil {
		return false, fmt.Errorf("detecting the pool's filesystem: %w", err)
	}
	return true, nil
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
	if ceph, err := isCephFS(dir); !ceph {
		return err
	}
	set := func(attribute string, value int64) error {
		return unix.Setxattr(filepath.Join(dir, liveDir), attribute, []byte(strconv.FormatInt(value, 10)), 0)
	}
	if err := set("ceph.quota.max_files", bytes/bytesPerFile); err != nil {
		return cephRefusal("set a quota", err)
	}
	if err := set(quotaAttribute, bytes); err != nil {
		return cephRefusal("set a quota", err)
	}
	return nil
}

// restoreQuota sets a volume's quota if it has none. It leaves any other, which a growth may just have set.
func restoreQuota(dir string) error {
	if ceph, err := isCephFS(dir); !ceph {
		return err
	}
	if quota, err := cephNumber(filepath.Join(dir, liveDir), quotaAttribute); quota > 0 || err != nil && !errors.Is(err, unix.ENODATA) {
		return err
	}
	size, err := sizeOf(dir)
	if err != nil {
		return err
	}
	return setQuota(dir, size)
}

// reserveSnapshots makes CephFS refuse snapshots below a directory. A task's own snapshots would hold space
// that no quota counts, and would keep the volume from being deleted.
func reserveSnapshots(live string) error {
	if ceph, err := isCephFS(live); !ceph {
		return err
	}
	if err := unix.Setxattr(live, "ceph.dir.subvolume", []byte("1"), 0); err != nil {
		return cephRefusal("create a subvolume", err)
	}
	return nil
}

func cephSnapshot(dir, name string) string { return filepath.Join(dir, liveDir, ".snap", name) }

// deleteCephSnapshot does nothing on other filesystems.
func deleteCephSnapshot(dir, name string) error {
	if ceph, err := isCephFS(dir); !ceph {
		return err
	}
	if err := unix.Rmdir(cephSnapshot(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return cephRefusal("delete a snapshot", err)
	}
	return nil
}

// deleteCephSnapshots deletes the snapshots of a volume that may not exist or be on CephFS.
func deleteCephSnapshots(dir string) error {
	if ceph, err := isCephFS(filepath.Join(dir, liveDir)); !ceph {
		return err
	}
	entries, err := os.ReadDir(cephSnapshot(dir, ""))
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "_") { // otherwise it is a snapshot of a directory above
			err = errors.Join(err, deleteCephSnapshot(dir, e.Name()))
		}
	}
	return err
}
