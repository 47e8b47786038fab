package tree

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/internal/lib/reexec"
)

const helperName = "berth-volume-remount"

// Helper changes mounts for SetReadOnly. It is a process because it enters their namespaces. Its arguments are
// helperName and whether the mounts become read-only, and its input lists them.
var Helper = reexec.Process{
	Match: func(args []string) bool { return len(args) == 3 && args[1] == helperName },
	Main: func(args []string) int {
		var mounts []Mount
		err := json.NewDecoder(os.Stdin).Decode(&mounts)
		if err == nil {
			err = remountAll(mounts, args[2] == "true")
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	},
}

// SetReadOnly makes mounts read-only or writable, and skips those that no longer exist. A mount through which a file
// is open for writing cannot become read-only. The others are changed in spite of an error.
func SetReadOnly(ctx context.Context, mounts []Mount, readOnly bool) error {
	if len(mounts) == 0 {
		return nil
	}
	input, err := json.Marshal(mounts)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", helperName, strconv.FormatBool(readOnly))
	cmd.Stdin = bytes.NewReader(input)
	return storage.Wait(ctx, cmd)
}

func remountAll(mounts []Mount, readOnly bool) (failures error) {
	runtime.LockOSThread()
	proc, err := unix.Open("/proc", unix.O_PATH, 0) // the path changes its meaning with the namespace
	if err == nil {
		err = unix.Unshare(unix.CLONE_FS)
	}
	if err != nil {
		return err
	}
	attr := &unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}
	if readOnly {
		attr = &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
	}
	for _, m := range mounts {
		m.PID = cmp.Or(m.PID, os.Getppid()) // this process leaves the agent's namespace
		if err := remount(proc, m, attr); err != nil && !errors.Is(err, fs.ErrNotExist) {
			failures = errors.Join(failures, fmt.Errorf("remounting %s of process %d: %w", m.Path, m.PID, err))
		}
	}
	return failures
}

// remount changes a mount. A task controls the path, so the mount's ID must confirm where it leads.
func remount(proc int, m Mount, attr *unix.MountAttr) error {
	root, err := unix.Openat(proc, fmt.Sprint(m.PID, "/root"), unix.O_PATH, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	mount, err := unix.Openat2(root, m.Path, &unix.OpenHow{Flags: unix.O_PATH, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return err
	}
	defer unix.Close(mount)
	var st unix.Statx_t
	if err := unix.Statx(mount, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_MNT_ID, &st); err != nil {
		return err
	} else if st.Mnt_id != uint64(m.ID) {
		return fs.ErrNotExist
	}
	namespace, err := unix.Openat(proc, fmt.Sprint(m.PID, "/ns/mnt"), unix.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer unix.Close(namespace)
	if err := unix.Setns(namespace, unix.CLONE_NEWNS); err != nil {
		return err
	}
	return unix.MountSetattr(mount, "", unix.AT_EMPTY_PATH, attr)
}
