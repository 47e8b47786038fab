package shim

import (
	"errors"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// oldRoot is where the host's root is mounted while the view is being built. newRoot adds a random suffix, so that
// neither a mount point nor a symlink in a volume can lead there.
var oldRoot = "/.host"

// Paths that expose or control the host. They are masked or made read-only, as in container
// runtimes.
var (
	maskedPaths = []string{
		"/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list",
		"/proc/timer_stats", "/proc/sched_debug", "/proc/scsi", "/proc/interrupts", "/sys/firmware",
		"/sys/kernel/debug", "/sys/kernel/tracing", "/sys/devices/virtual/powercap",
	}
	protectedPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
)

// makeView builds the task's file system in its own mount namespace: an empty tmpfs root with bind
// mounts from the host. It writes nothing to the host or the rootfs, and everything disappears
// with the namespace.
func makeView(spec *Spec) *Failure {
	v := &spec.View
	m := &mounter{flags: unix.MOUNT_ATTR_NODEV, ownNetwork: spec.NetNS != ""}
	if f := m.cloneShared(v); f != nil {
		return f
	}
	if err := newRoot(); err != nil {
		return failure(kindUnavailable, "", "creating the task's root", err)
	}
	if spec.NoNewPrivileges {
		m.flags |= unix.MOUNT_ATTR_NOSUID
	}
	for _, step := range []func(*View) *Failure{m.mountEntries, m.mountKernelFilesystems, mountWholeProc, m.hide, m.mountBinds, m.createGrantedDevices, m.sealShadows, m.protect} {
		if f := step(v); f != nil {
			return f
		}
	}
	if spec.IPCPrivate {
		// Best effort: a kernel may lack POSIX message queues.
		if os.Mkdir("/dev/mqueue", 0o755) == nil {
			_ = unix.Mount("mqueue", "/dev/mqueue", "mqueue", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
		}
	}
	if f := m.mountLast(v); f != nil {
		return f
	}
	if err := unix.Unmount(oldRoot, unix.MNT_DETACH); err != nil {
		return failure(kindUnavailable, "", "unmounting the host's file system", err)
	}
	_ = os.Remove(oldRoot)
	if v.ReadOnly || v.Rootfs == "/" {
		if err := remount("/", unix.MOUNT_ATTR_RDONLY, false); err != nil {
			return failure(kindUnavailable, "", "making the root read-only", err)
		}
	}
	return nil
}

// newRoot mounts an empty root and pivots into it, leaving the host's root at oldRoot.
func newRoot() error {
	var random [8]byte
	if _, err := unix.Getrandom(random[:], 0); err != nil {
		return err
	}
	for _, b := range random {
		oldRoot += "-" + itoa(int(b))
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	// The path is relative to the state directory, whose own path may be long.
	if err := unix.Mount("berth", RootDir, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, "mode=755,size=4m"); err != nil {
		return err
	}
	if err := os.Mkdir(RootDir+oldRoot, 0o700); err != nil {
		return err
	}
	err := unix.PivotRoot(RootDir, RootDir+oldRoot)
	if errors.Is(err, unix.EINVAL) {
		// The host runs from an initramfs, which pivot_root cannot move.
		err = moveRoot()
	}
	if err != nil {
		return err
	}
	return unix.Chdir("/")
}

func moveRoot() error {
	if err := unix.Mount("/", RootDir+oldRoot, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	if err := unix.Chdir(RootDir); err != nil {
		return err
	}
	if err := unix.Mount(".", "/", "", unix.MS_MOVE, ""); err != nil {
		return err
	}
	return unix.Chroot(".")
}

// mounter creates the mounts of a view.
type mounter struct {
	flags      uint64 // attributes of every mount from the host
	ownNetwork bool
	shared     map[int]int // descriptors from cloneShared, by index in View.Binds
	shadows    []string    // directories covered by shadowPoint
}

// mountEntries mounts the top-level entries of the rootfs.
func (m *mounter) mountEntries(v *View) *Failure {
	names, field := v.Entries, ""
	top := oldRoot + v.Rootfs
	if len(names) == 0 {
		field = "config.rootfs"
		list, err := os.ReadDir(top)
		if err != nil {
			return failure(kindInvalid, field, "reading "+v.Rootfs, err)
		}
		for _, e := range list {
			switch name := e.Name(); name {
			case "proc", "sys", "dev", "tmp":
			default:
				names = append(names, name)
			}
		}
	}
	for _, name := range names {
		if err := m.mountEntry(top+"/"+name, "/"+name, v.ReadOnly || v.Rootfs == "/"); err != nil {
			return failure(kindUnavailable, field, "mounting /"+name, err)
		}
	}
	return nil
}

func (m *mounter) mountEntry(source, path string, readOnly bool) error {
	info, err := os.Lstat(source)
	if os.IsNotExist(err) {
		return nil
	} else if err != nil {
		return err
	}
	if info.Mode()&os.ModeSymlink != 0 {
		target, err := os.Readlink(source)
		if err != nil {
			return err
		}
		return os.Symlink(target, path)
	}
	if !info.IsDir() && !info.Mode().IsRegular() {
		return nil // skip top-level sockets, pipes and devices
	}
	return m.bind(source, path, readOnly)
}

// bind mounts source at path, creating the mount point if necessary.
func (m *mounter) bind(source, path string, readOnly bool) error {
	info, err := os.Stat(source)
	if err != nil {
		return err
	}
	if err := makeMountPoint(path, info.IsDir()); err != nil {
		return err
	}
	return m.attach(source, path, readOnly)
}

// attach mounts source at an existing mount point.
func (m *mounter) attach(source, path string, readOnly bool) error {
	if err := unix.Mount(source, path, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	return m.restrict(path, readOnly)
}

func (m *mounter) restrict(path string, readOnly bool) error {
	flags := m.flags
	if readOnly {
		flags |= unix.MOUNT_ATTR_RDONLY
	}
	return remount(path, flags, true)
}

// makeMountPoint creates a directory or a file, and its parents, unless the path exists.
func makeMountPoint(path string, dir bool) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	path = strings.TrimRight(path, "/")
	if err := makeMountPoint(parentOf(path), true); err != nil { // the recursion ends at the root, which exists
		return err
	}
	// A link such as /proc/1/root leads to the host.
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC
	parent, err := unix.Openat2(unix.AT_FDCWD, parentOf(path), &unix.OpenHow{Flags: flags, Resolve: unix.RESOLVE_NO_MAGICLINKS})
	if errors.Is(err, unix.ENOSYS) { // before Linux 5.6
		parent, err = unix.Open(parentOf(path), flags, 0)
	}
	if err != nil {
		return err
	}
	defer unix.Close(parent)
	name := path[strings.LastIndexByte(path, '/')+1:]
	if !dir {
		fd, err := unix.Openat(parent, name, unix.O_CREAT|unix.O_EXCL|unix.O_RDONLY|unix.O_CLOEXEC, 0o644)
		if err != nil {
			return err
		}
		return unix.Close(fd)
	}
	if err = unix.Mkdirat(parent, name, 0o755); errors.Is(err, unix.EEXIST) { // another task has the same volume
		_, err = os.Stat(path)
	}
	return err
}

// remount sets a mount's attributes, recursively if the kernel supports it (5.12).
func remount(path string, attributes uint64, recursive bool) error {
	flags := uint(0)
	if recursive {
		flags = unix.AT_RECURSIVE
	}
	err := unix.MountSetattr(unix.AT_FDCWD, path, flags, &unix.MountAttr{Attr_set: attributes})
	if !errors.Is(err, unix.ENOSYS) {
		return err
	}
	legacyFlags := uintptr(unix.MS_REMOUNT | unix.MS_BIND)
	for _, f := range []struct{ attribute, flag uint64 }{
		{unix.MOUNT_ATTR_RDONLY, unix.MS_RDONLY},
		{unix.MOUNT_ATTR_NOSUID, unix.MS_NOSUID},
		{unix.MOUNT_ATTR_NODEV, unix.MS_NODEV},
	} {
		if attributes&f.attribute != 0 {
			legacyFlags |= uintptr(f.flag)
		}
	}
	return unix.Mount("", path, "", legacyFlags, "")
}

// mountBinds creates the mounts that the driver and the config request.
func (m *mounter) mountBinds(v *View) *Failure {
	for i, b := range v.Binds {
		if b.Optional {
			if _, err := os.Stat(oldRoot + b.Source); err != nil {
				continue
			}
		}
		err := m.prepare(b)
		if err == nil && !b.Last {
			err = m.mount(i, b)
		}
		if err != nil {
			if b.Optional {
				continue
			}
			kind := kindInvalid
			if b.Field == "" {
				kind = kindUnavailable
			}
			return failure(kind, b.Field, "mounting "+b.Source+" at "+b.Path, err)
		}
	}
	return nil
}

// mountLast creates the mounts that mountBinds has only prepared.
func (m *mounter) mountLast(v *View) *Failure {
	for i, b := range v.Binds {
		if !b.Last {
			continue
		}
		if err := m.mount(i, b); err != nil {
			return failure(kindInvalid, b.Field, "mounting "+b.Source+" at "+b.Path, err)
		}
	}
	return nil
}

// protect masks maskedPaths, and makes protectedPaths and View.ReadOnlyPaths read-only.
func (m *mounter) protect(v *View) *Failure {
	for _, path := range protectedPaths {
		if _, err := os.Stat(path); err != nil {
			continue
		}
		if err := m.makeReadOnly(path); err != nil {
			return failure(kindUnavailable, "", "protecting "+path, err)
		}
	}
	for _, path := range v.ReadOnlyPaths {
		if err := m.makeReadOnly(path); err != nil {
			return failure(kindInvalid, "config.read_only_paths", "protecting "+path, err)
		}
	}
	for _, path := range maskedPaths {
		info, err := os.Stat(path)
		if err != nil {
			continue
		}
		if info.IsDir() {
			err = unix.Mount("berth", path, "tmpfs", unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "size=4k")
		} else {
			err = unix.Mount("/dev/null", path, "", unix.MS_BIND, "")
		}
		if err != nil {
			return failure(kindUnavailable, "", "masking "+path, err)
		}
	}
	return nil
}

func (m *mounter) makeReadOnly(path string) error {
	if err := unix.Mount(path, path, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return err
	}
	return remount(path, m.flags|unix.MOUNT_ATTR_RDONLY, true)
}

// mountKernelFilesystems mounts /proc, /sys and /dev.
func (m *mounter) mountKernelFilesystems(*View) *Failure {
	const procFlags = unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC
	for _, dir := range []string{"/proc", "/sys", "/dev", "/tmp"} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return failure(kindUnavailable, "", "creating "+dir, err)
		}
	}
	if err := unix.Mount("proc", "/proc", "proc", procFlags, ""); err != nil {
		return failure(kindUnavailable, "", "mounting /proc", err)
	}
	if err := m.mountSysfs(); err != nil {
		return failure(kindUnavailable, "", "mounting /sys", err)
	}
	if err := m.populateDev(); err != nil {
		return failure(kindUnavailable, "", "populating /dev", err)
	}
	return nil
}

// populateDev populates /dev with the standard devices.
func (m *mounter) populateDev() error {
	if err := unix.Mount("berth", "/dev", "tmpfs", unix.MS_NOSUID|unix.MS_NOEXEC, "mode=755,size=1m"); err != nil {
		return err
	}
	for _, d := range []struct {
		name         string
		major, minor uint32
	}{
		{"null", 1, 3}, {"zero", 1, 5}, {"full", 1, 7}, {"random", 1, 8}, {"urandom", 1, 9}, {"tty", 5, 0},
	} {
		path := "/dev/" + d.name
		err := unix.Mknod(path, unix.S_IFCHR|0o666, int(unix.Mkdev(d.major, d.minor)))
		if err == nil {
			err = os.Chmod(path, 0o666)
		} else if err = makeMountPoint(path, false); err == nil {
			err = unix.Mount(oldRoot+path, path, "", unix.MS_BIND, "")
		}
		if err != nil {
			return err
		}
	}
	for _, l := range [][2]string{
		{"/proc/self/fd", "/dev/fd"}, {"fd/0", "/dev/stdin"}, {"fd/1", "/dev/stdout"}, {"fd/2", "/dev/stderr"}, {"pts/ptmx", "/dev/ptmx"},
	} {
		if err := os.Symlink(l[0], l[1]); err != nil {
			return err
		}
	}
	for _, mount := range []struct{ dir, kind, options string }{
		{"/dev/pts", "devpts", "newinstance,ptmxmode=0666,mode=0620,gid=5"},
		{"/dev/shm", "tmpfs", "mode=1777"},
	} {
		if err := os.Mkdir(mount.dir, 0o755); err != nil {
			return err
		}
		if err := unix.Mount(mount.kind, mount.dir, mount.kind, unix.MS_NOSUID|unix.MS_NOEXEC, mount.options); err != nil {
			return err
		}
	}
	return nil
}
