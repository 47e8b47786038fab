package diskwatch

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"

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

// Space returns the free and total bytes of dir's filesystem, excluding reserved blocks.
func Space(dir string) (free, total uint64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("statfs %s: %w", dir, err)
	}
	return st.Bavail * uint64(st.Bsize), (st.Blocks - st.Bfree + st.Bavail) * uint64(st.Bsize), nil
}
