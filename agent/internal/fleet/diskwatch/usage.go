package diskwatch

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// maxDepth bounds the file descriptors and the stack of a scan.
const maxDepth = 1024

var errTooDeep = fmt.Errorf("the group's disk usage cannot be measured, because directories are nested more than %d levels deep", maxDepth)

// Usage returns the bytes allocated below dir, like du -x: it follows no symlinks, stays on one
// filesystem and counts hard-linked files once. Files that vanish or cannot be read are skipped.
func Usage(ctx context.Context, dir string, skip SkipFunc) (uint64, error) {
	s := scan{linked: map[uint64]bool{}, skip: skip}
	err := s.add(ctx, unix.AT_FDCWD, dir, "", 0)
	return s.used, err
}

// SkipFunc reports whether a scan omits a directory. It is called only for the directories that the process
// owns, with their names and those of their parents. It may be nil.
type SkipFunc func(parent, name string) bool

type scan struct {
	skip         SkipFunc
	used, device uint64
	linked       map[uint64]bool
}

// add counts a file or a tree. It works relative to the parent directory, because a task can create
// files whose paths are too long for a system call.
func (s *scan) add(ctx context.Context, parent int, name, parentName string, depth int) error {
	var st unix.Stat_t
	if ctx.Err() != nil || unix.Fstatat(parent, name, &st, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return ctx.Err()
	}
	if depth == 0 {
		s.device = st.Dev
	}
	isDir := st.Mode&unix.S_IFMT == unix.S_IFDIR
	switch {
	case isDir && (st.Dev != s.device || s.skip != nil && int(st.Uid) == os.Geteuid() && s.skip(parentName, name)):
		return nil
	case depth > maxDepth:
		return errTooDeep
	case isDir || st.Nlink == 1:
	case s.linked[st.Ino]:
		return nil
	default:
		s.linked[st.Ino] = true
	}
	if s.used += uint64(st.Blocks) * 512; !isDir {
		return nil
	}
	fd, _ := unix.Openat(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if fd < 0 {
		return nil
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	for {
		names, _ := dir.Readdirnames(64)
		if len(names) == 0 {
			return nil
		}
		for _, child := range names {
			if err := s.add(ctx, fd, child, name, depth+1); err != nil {
				return err
			}
		}
	}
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
