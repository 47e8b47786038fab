package shim

import (
	"errors"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// joinNetwork moves the calling thread into the allocation's network namespace.
func joinNetwork(spec *Spec) *Failure {
	if spec.NetNS == "" {
		return nil
	}
	fd, err := unix.Open(spec.NetNS, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.Setns(fd, unix.CLONE_NEWNET)
	}
	if err != nil {
		return failure(kindUnavailable, "", "joining network namespace "+spec.NetNS, err)
	}
	return nil
}

// mountSysfs mounts /sys. A task with its own network needs a new instance to see its own interfaces.
func (m *mounter) mountSysfs() error {
	if !m.ownNetwork {
		return m.bind(oldRoot+"/sys", "/sys", true)
	}
	if err := unix.Mount("sysfs", "/sys", "sysfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return err
	}
	if err := m.restrict("/sys", true); err != nil {
		return err
	}
	return m.bind(oldRoot+"/sys/fs/cgroup", "/sys/fs/cgroup", true)
}

// cloneShared clones the sources of shared mounts while they are still peers of the host's mounts,
// before newRoot turns every mount into a slave.
func (m *mounter) cloneShared(v *View) *Failure {
	m.shared = map[int]int{}
	for i, b := range v.Binds {
		if b.Propagation != unix.MS_SHARED {
			continue
		}
		fd, err := unix.OpenTree(unix.AT_FDCWD, b.Source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
		if err != nil {
			return failure(kindUnavailable, b.Field, "cloning mount "+b.Source, err)
		}
		m.shared[i] = fd
	}
	return nil
}

// prepare creates the mount point of b.
func (m *mounter) prepare(b Bind) error {
	info, err := os.Stat(oldRoot + b.Source)
	switch {
	case err != nil:
		return err
	case b.Shadow:
		return m.shadowPoint(b.Path, info.IsDir())
	}
	return makeMountPoint(b.Path, info.IsDir())
}

// mount mounts b, which has index i in View.Binds, at its prepared mount point.
func (m *mounter) mount(i int, b Bind) error {
	if fd, ok := m.shared[i]; ok {
		if err := unix.MoveMount(fd, "", unix.AT_FDCWD, b.Path, unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_SYMLINKS); err != nil {
			return err
		}
		return m.restrict(b.Path, !b.Writable)
	}
	if err := m.attach(oldRoot+b.Source, b.Path, !b.Writable); err != nil || b.Propagation == 0 {
		return err
	}
	return unix.Mount("", b.Path, "", uintptr(b.Propagation)|unix.MS_REC, "")
}

// shadowPoint creates a mount point. If the closest existing directory is read-only, it first
// covers that directory with a tmpfs that shows the same entries, so the host is not modified.
func (m *mounter) shadowPoint(path string, dir bool) error {
	if !dir && parentOf(path) == "/etc" {
		if err := m.detachEtcFile(path); err != nil {
			return err
		}
	}
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	if target, err := os.Readlink(path); err == nil { // a dangling symlink, such as resolv.conf pointing into /run
		if !strings.HasPrefix(target, "/") {
			target = parentOf(path) + "/" + target
		}
		path = target
	}
	if err := makeMountPoint(path, dir); !errors.Is(err, unix.EROFS) {
		return err
	}
	parent := parentOf(path)
	for unix.Access(parent, unix.F_OK) != nil {
		parent = parentOf(parent)
	}
	if err := m.shadow(parent); err != nil {
		return err
	}
	return makeMountPoint(path, dir)
}

// detachEtcFile removes a file of the host's /etc from the view. The kernel would drop a mount on
// the host's file as soon as a DHCP client or an editor replaced it.
func (m *mounter) detachEtcFile(path string) error {
	if errors.Is(unix.Access("/etc", unix.W_OK), unix.EROFS) {
		if err := m.shadow("/etc"); err != nil {
			return err
		}
	}
	var st unix.Statfs_t // a volume may have been mounted over the shadow
	if unix.Statfs("/etc", &st) != nil || st.Type != unix.TMPFS_MAGIC || !slices.Contains(m.shadows, "/etc") {
		return nil
	}
	_ = unix.Unmount(path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	if err := unix.Unlink(path); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

func parentOf(path string) string { return path[:max(1, strings.LastIndexByte(path, '/'))] }

func (m *mounter) shadow(dir string) error {
	covered, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer covered.Close()
	names, err := covered.Readdirnames(0)
	if err != nil {
		return err
	}
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return err
	}
	if err := unix.Mount("berth", dir, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, "size=4m"); err != nil {
		return err
	}
	m.shadows = append(m.shadows, dir)
	for _, name := range names {
		// Bind mounts keep the flags of their source: read-only, except for earlier volumes.
		if err := m.mountEntry("/proc/self/fd/"+itoa(int(covered.Fd()))+"/"+name, dir+"/"+name, false); err != nil {
			return err
		}
	}
	return errors.Join(unix.Chown(dir, int(st.Uid), int(st.Gid)), unix.Chmod(dir, st.Mode&0o7777))
}

// sealShadows makes the shadowed directories read-only again.
func (m *mounter) sealShadows(*View) *Failure {
	for _, dir := range m.shadows {
		if err := remount(dir, unix.MOUNT_ATTR_RDONLY, false); err != nil {
			return failure(kindUnavailable, "", "protecting "+dir, err)
		}
	}
	return nil
}

// createGrantedDevices creates the task's device files. Any user of the task may open them.
func (m *mounter) createGrantedDevices(v *View) *Failure {
	for i, d := range v.Devices {
		if err := m.createDevice("/dev/.granted"+itoa(i), d); err != nil {
			return failure(kindUnavailable, "", "creating device "+d.Path, err)
		}
	}
	return nil
}

// createDevice creates d at temp and moves it into place. Only /dev allows device files, so a path on
// another mount gets a bind mount.
func (m *mounter) createDevice(temp string, d Device) error {
	mode := uint32(unix.S_IFCHR)
	if d.Block {
		mode = unix.S_IFBLK
	}
	if err := errors.Join(unix.Mknod(temp, mode, int(d.Number)), unix.Chmod(temp, 0o666), m.shadowPoint(d.Path, false)); err != nil {
		return err
	}
	if unix.Rename(temp, d.Path) == nil {
		return nil
	}
	return unix.Mount(temp, d.Path, "", unix.MS_BIND, "")
}

// mountWholeProc mounts a /proc without masks where only root can reach it, if the task has nested containers. The kernel
// refuses a new /proc in a user namespace unless the mount namespace already has such a one.
func mountWholeProc(v *View) *Failure {
	if !v.Nested {
		return nil
	}
	const dir = "/dev/.nested/proc"
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = unix.Mount("proc", dir, "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	}
	if err != nil {
		return failure(kindUnavailable, "", "mounting "+dir, err)
	}
	return nil
}
