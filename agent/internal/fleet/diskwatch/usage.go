package diskwatch

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Usage returns the bytes allocated below dir, like du -x: it follows no symlinks, stays on one
// filesystem and counts hard-linked files once. Files that vanish or cannot be read are skipped.
func Usage(ctx context.Context, dir string) (used uint64, err error) {
	var root unix.Stat_t
	linked := map[uint64]bool{}
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, walkErr error) error {
		var st unix.Stat_t
		if walkErr != nil || unix.Lstat(path, &st) != nil {
			return ctx.Err()
		}
		if path == dir {
			root = st
		}
		switch {
		case entry.IsDir() && st.Dev != root.Dev:
			return fs.SkipDir
		case entry.IsDir() || st.Nlink == 1:
		case linked[st.Ino]:
			return nil
		default:
			linked[st.Ino] = true
		}
		used += uint64(st.Blocks) * 512
		return ctx.Err()
	})
	return used, err
}

// deletedUsage returns the bytes of the files that a container has deleted from its root filesystem
// and still has open. No directory lists them.
func deletedUsage(pid int) (used uint64) {
	root := fmt.Sprintf("/proc/%d/root/", pid)
	rootfs, err := statx(root)
	if err != nil || rootfs.Mask&unix.STATX_MNT_ID == 0 {
		return 0
	}
	counted := map[uint64]bool{}
	links, _ := filepath.Glob(root + "proc/[0-9]*/fd/*") // processes exit meanwhile
	for _, link := range links {
		if target, _ := os.Readlink(link); !strings.HasSuffix(target, " (deleted)") {
			continue
		}
		if st, err := statx(link); err == nil && st.Mnt_id == rootfs.Mnt_id && st.Nlink == 0 && !counted[st.Ino] {
			counted[st.Ino] = true
			used += st.Blocks * 512
		}
	}
	return used
}

// statx uses cached attributes, because an open file may be on a network filesystem that hangs.
func statx(path string) (st unix.Statx_t, err error) {
	err = unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS|unix.STATX_MNT_ID, &st)
	return st, err
}

func sameFilesystem(a, b string) bool {
	var x, y unix.Stat_t
	return unix.Stat(a, &x) == nil && unix.Stat(b, &y) == nil && x.Dev == y.Dev
}

// Space returns the free and total bytes of dir's filesystem, excluding reserved blocks.
func Space(dir string) (free, total uint64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("statfs %s: %w", dir, err)
	}
	return st.Bavail * uint64(st.Bsize), (st.Blocks - st.Bfree + st.Bavail) * uint64(st.Bsize), nil
}
