package stack

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// openDevice opens a block device, or a new loop device for a file. The kernel removes the loop
// device when it is neither open nor mounted, so a crash cannot leak it.
func openDevice(path string, directIO bool) (*os.File, error) {
	if isBlockDevice(path) {
		return os.Open(path)
	}
	backing, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(backing)
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("filesystem volumes need root and loop devices: %w", err)
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(backing), Size: 512, Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	if directIO && !onCIFS(backing) {
		config.Info.Flags |= unix.LO_FLAGS_DIRECT_IO
	}
	for range 100 {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("finding a free loop device: %w", err)
		}
		loop, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), os.O_RDWR, 0)
		if errors.Is(err, unix.ENXIO) { // it is being removed
			continue
		} else if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}
		loop.Close()
		if errors.Is(err, unix.EINVAL) && config.Info.Flags&unix.LO_FLAGS_DIRECT_IO != 0 {
			config.Info.Flags &^= unix.LO_FLAGS_DIRECT_IO
		} else if !errors.Is(err, unix.EBUSY) { // EBUSY: another process was first
			return nil, fmt.Errorf("configuring %s: %w", loop.Name(), err)
		}
	}
	return nil, errors.New("other processes keep taking the free loop devices")
}

// onCIFS reports whether a file is on CIFS. The kernel accepts a loop device with direct I/O there, and
// then fails its requests.
func onCIFS(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && (uint32(st.Type) == unix.SMB2_SUPER_MAGIC || uint32(st.Type) == unix.CIFS_SUPER_MAGIC)
}

// loopOf returns the loop device of a file, or "".
func loopOf(path string) string {
	all, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, attribute := range all {
		if backing, _ := os.ReadFile(attribute); strings.TrimSuffix(string(backing), "\n") == path {
			return "/dev/" + filepath.Base(filepath.Dir(filepath.Dir(attribute)))
		}
	}
	return ""
}

// inUse reports whether a filesystem on a file or block device is mounted in any namespace.
func inUse(path string) bool {
	if !strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/dev/shm/") {
		return path != "" && loopOf(path) != ""
	}
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_EXCL|unix.O_CLOEXEC, 0)
	if err == nil {
		unix.Close(fd)
	}
	return errors.Is(err, unix.EBUSY)
}

// refreshSize makes a loop device follow its file, and returns the size of any block device.
func refreshSize(device string) (int64, error) {
	f, err := os.Open(device)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	if strings.HasPrefix(device, "/dev/loop") {
		if err := unix.IoctlSetInt(int(f.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
			return 0, fmt.Errorf("resizing %s: %w", device, err)
		}
	}
	return f.Seek(0, io.SeekEnd)
}
