// Package window exposes a byte range of a block device as a loop device. The lun and csi backends
// use it, because their devices can be larger than the volumes on them.
package window

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Window is a range of a device. Its name is stored in the loop device, so that it can be found
// again without any file.
type Window struct {
	// Name has at most 63 bytes.
	Name          string
	Device        string
	Offset, Bytes int64
	ReadOnly      bool
}

// each calls do with every loop device whose name starts with prefix.
func each(prefix string, do func(f *os.File, info *unix.LoopInfo64) error) error {
	bound, _ := filepath.Glob("/sys/block/loop*/loop")
	var errs error
	for _, dir := range bound {
		// Opening only the candidates keeps other owners' devices from being busy.
		if limit, _ := os.ReadFile(dir + "/sizelimit"); strings.TrimSpace(string(limit)) == "0" {
			continue
		}
		f, err := os.Open("/dev/" + filepath.Base(filepath.Dir(dir)))
		if err != nil {
			continue // removed meanwhile
		}
		if info, err := unix.IoctlLoopGetStatus64(int(f.Fd())); err == nil && strings.HasPrefix(unix.ByteSliceToString(info.File_name[:]), prefix) {
			errs = errors.Join(errs, do(f, info))
		}
		f.Close()
	}
	return errs
}

// Open returns the path of the window's loop device, which it creates if necessary.
func (w Window) Open() (path string, err error) {
	_ = each(w.Name, func(f *os.File, info *unix.LoopInfo64) error {
		if info.Flags&unix.LO_FLAGS_AUTOCLEAR == 0 { // otherwise it is being closed
			path = f.Name()
		}
		return nil
	})
	if path != "" {
		return path, Grow(w.Name, w.Bytes)
	}
	mode, flags := os.O_RDWR, uint32(unix.LO_FLAGS_DIRECT_IO) // another node may write next, so nothing is cached
	if w.ReadOnly {
		mode, flags = os.O_RDONLY, flags|unix.LO_FLAGS_READ_ONLY
	}
	device, err := os.OpenFile(w.Device, mode|unix.O_DIRECT, 0)
	if err != nil {
		return "", err
	}
	defer device.Close()
	config := &unix.LoopConfig{Fd: uint32(device.Fd()), Info: unix.LoopInfo64{Offset: uint64(w.Offset), Sizelimit: uint64(w.Bytes), Flags: flags}}
	copy(config.Info.File_name[:unix.LO_NAME_SIZE-1], w.Name)
	if size, err := unix.IoctlGetInt(int(device.Fd()), unix.BLKSSZGET); err == nil {
		config.Size = uint32(size) // direct I/O needs the device's sector size
	}
	for range 100 {
		if path, err = configure(config, mode); !errors.Is(err, unix.EBUSY) { // another process took the device
			break
		}
	}
	if err != nil {
		return "", fmt.Errorf("creating a loop device for %s: %w", w.Device, err)
	}
	return path, nil
}

func configure(config *unix.LoopConfig, mode int) (string, error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return "", err
	}
	defer control.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return "", err
	}
	loop, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), mode, 0)
	if err != nil {
		return "", err
	}
	defer loop.Close()
	return loop.Name(), unix.IoctlLoopConfigure(int(loop.Fd()), config)
}

// Grow extends the windows whose names start with prefix. It never shrinks one.
func Grow(prefix string, bytes int64) error {
	return each(prefix, func(f *os.File, info *unix.LoopInfo64) error {
		if info.Sizelimit >= uint64(bytes) {
			return nil
		}
		info.Sizelimit = uint64(bytes)
		return unix.IoctlLoopSetStatus64(int(f.Fd()), info)
	})
}

// Exists reports whether a window whose name starts with prefix is open.
func Exists(prefix string) (found bool) {
	_ = each(prefix, func(_ *os.File, info *unix.LoopInfo64) error {
		found = found || info.Flags&unix.LO_FLAGS_AUTOCLEAR == 0
		return nil
	})
	return found
}

// Close removes a window, if it exists. The kernel waits until the loop device's last user has closed it.
func Close(name string) error {
	return each(name, func(f *os.File, _ *unix.LoopInfo64) error {
		if err := unix.IoctlSetInt(int(f.Fd()), unix.LOOP_CLR_FD, 0); !errors.Is(err, unix.ENXIO) {
			return err
		}
		return nil
	})
}

// Prefix returns the common prefix of the names of an image's windows on one node.
func Prefix(nodeID, imageID string) string {
	return fmt.Sprintf("berth-%.12x-", sha256.Sum256([]byte(nodeID+"/"+imageID)))
}

// Name returns the name of the window for one attachment, which has the directory dir.
func Name(nodeID, imageID, dir string) string {
	return fmt.Sprintf("%s%.8x", Prefix(nodeID, imageID), sha256.Sum256([]byte(dir)))
}
