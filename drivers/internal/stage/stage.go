// Package stage prepares the mounts of a container or a virtiofsd in a user namespace. Each is ID-mapped, so files
// keep the owners that they have on disk. The runtime gets plain bind mounts, and needs no support for ID mapping.
//
// A stage is a tmpfs below /run, because the namespace's root must be able to reach it. One unmount
// removes it with everything on it, so no file of a volume can be deleted by mistake.
package stage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

const parent = "/run/berth-containers"

// errUnmappable means that the kernel cannot ID-map a filesystem.
var errUnmappable = errors.New("the filesystem does not support ID-mapped mounts")

// Dir returns the directory of a container's stage, which need not exist.
func Dir(id string) string { return filepath.Join(parent, id) }

// Create mounts an empty stage that only root and the group gid can enter.
func Create(id string, gid uint32) error {
	if err := os.MkdirAll(Dir(id), 0o711); err != nil {
		return err
	}
	if err := os.Chmod(parent, 0o711); err != nil { // override the umask
		return err
	}
	return os.NewSyscallError("mount", unix.Mount("tmpfs", Dir(id), "tmpfs", unix.MS_NOSUID, fmt.Sprintf("size=8m,mode=0710,gid=%d", gid)))
}

// ExposeKernel lets the user namespace of a stage's container mount /proc and /sys. The kernel allows that
// only if the node has a mount of each on which no file is covered, and LXC and others cover some files.
// Only the node's root can reach the new mounts.
func ExposeKernel(id string) error {
	for _, fstype := range []string{"proc", "sysfs"} {
		path := filepath.Join(Dir(id), "kernel", fstype)
		if err := os.MkdirAll(path, 0o700); err != nil {
			return err
		}
		// If this fails, the node's own mount may suffice. Otherwise the runtime reports the error.
		_ = unix.Mount(fstype, path, fstype, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "")
	}
	return nil
}

// Remove removes a stage, if it exists. Its container must have exited.
func Remove(ctx context.Context, id string) error {
	if err := stopBindfs(ctx, id); err != nil {
		return err
	}
	_ = unix.Unmount(Dir(id), unix.MNT_DETACH) // Remove fails if it is still mounted
	if err := os.Remove(Dir(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Stage adds mounts to the stage of a container.
type Stage struct {
	ID    string
	Users drivers.UserNamespace
	// Cgroups are the cgroup.procs files for helper processes.
	Cgroups []string

	paths int
}

// newPath returns an unused path on the stage.
func (s *Stage) newPath() string {
	s.paths++
	return filepath.Join(Dir(s.ID), strconv.Itoa(s.paths))
}

func (s *Stage) newDir() (string, error) {
	path := s.newPath()
	return path, os.Mkdir(path, 0o700)
}

// Root mounts a snapshot as a root filesystem, and returns its path. No file is copied or changed.
func (s *Stage) Root(mounts []mount.Mount) (string, error) {
	root, err := s.newDir()
	if err != nil {
		return "", err
	}
	if len(mounts) == 1 && mounts[0].Type == "overlay" {
		err = s.mountOverlay(mounts[0], root)
	} else if err = mount.All(mounts, root); err == nil {
		root, err = s.mapped(root, unix.MountAttr{Propagation: unix.MS_PRIVATE})
	}
	if errors.Is(err, errUnmappable) {
		return "", problem.New(problem.Unsupported, "", "cannot use containerd's snapshots in a user namespace: %w", err).
			WithRemedy("keep containerd's root directory on ext4, XFS or Btrfs")
	}
	return root, err
}

// mountOverlay maps the layers of an overlay, since the overlay itself cannot be mapped. The writable
// layer holds the host's IDs.
func (s *Stage) mountOverlay(m mount.Mount, root string) (err error) {
	m.Options = slices.Clone(m.Options)
	for i, option := range m.Options {
		switch key, value, _ := strings.Cut(option, "="); key {
		case "upperdir":
			var st unix.Stat_t
			if err := unix.Stat(value, &st); err != nil {
				return err
			}
			if err := os.Chown(value, s.hostID(st.Uid), s.hostID(st.Gid)); err != nil {
				return err
			}
		case "lowerdir":
			layers := strings.Split(value, ":")
			for j := range layers {
				if layers[j], err = filepath.EvalSymlinks(layers[j]); err != nil {
					return err
				}
				if layers[j], err = s.mapped(layers[j], unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY, Propagation: unix.MS_PRIVATE}); err != nil {
					return err
				}
			}
			m.Options[i] = key + "=" + strings.Join(layers, ":")
		}
	}
	return m.Mount(root)
}

// hostID returns the host's ID for an ID of the namespace, or for its root if id is out of range.
func (s *Stage) hostID(id uint32) int {
	if id >= drivers.UserNamespaceSize {
		id = 0
	}
	return int(s.Users.HostID + id)
}

// Bind returns a path at which source appears with the namespace's IDs. With slave, later mounts below
// source appear too. source must contain no symbolic link.
func (s *Stage) Bind(ctx context.Context, source string, readOnly, slave bool) (string, error) {
	attr := unix.MountAttr{Propagation: unix.MS_PRIVATE}
	if slave {
		attr.Propagation = unix.MS_SLAVE
	}
	if readOnly { // the kernel locks this flag, so CAP_SYS_ADMIN in the namespace cannot clear it
		attr.Attr_set = unix.MOUNT_ATTR_RDONLY
	}
	path, err := s.mapped(source, attr)
	switch {
	case !errors.Is(err, errUnmappable):
		return path, err
	case isKernelInterface(source):
		return s.clone(source, attr)
	}
	return s.bindfs(ctx, source, attr)
}

// isKernelInterface reports whether a path would stop working behind FUSE.
func isKernelInterface(path string) bool {
	if info, err := os.Stat(path); err == nil && !info.IsDir() && !info.Mode().IsRegular() {
		return true
	}
	return slices.ContainsFunc([]string{"/proc/", "/sys/", "/dev/"}, func(dir string) bool {
		return strings.HasPrefix(path+"/", dir) && !strings.HasPrefix(path, "/dev/shm/")
	})
}

// Unmapped returns a path at which source appears read-only, with the host's IDs.
func (s *Stage) Unmapped(source string) (string, error) {
	return s.clone(source, unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY, Propagation: unix.MS_PRIVATE})
}

func (s *Stage) mapped(source string, attr unix.MountAttr) (string, error) {
	users, err := os.Open(s.Users.Path)
	if err != nil {
		return "", err
	}
	defer users.Close()
	attr.Attr_set, attr.Userns_fd = attr.Attr_set|unix.MOUNT_ATTR_IDMAP, uint64(users.Fd())
	return s.clone(source, attr)
}

// clone mounts source and its submounts on the stage. It refuses a path with a symbolic link: another
// task can reach this task's directory through a shared PID namespace, and replace a path that was checked.
func (s *Stage) clone(source string, attr unix.MountAttr) (string, error) {
	fd, err := unix.Openat2(unix.AT_FDCWD, source, &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return "", &fs.PathError{Op: "open", Path: source, Err: err}
	}
	defer unix.Close(fd)
	tree, err := unix.OpenTree(fd, "", unix.AT_EMPTY_PATH|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if err != nil {
		return "", &fs.PathError{Op: "open_tree", Path: source, Err: err}
	}
	defer unix.Close(tree)
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &attr)
	if attr.Attr_set&unix.MOUNT_ATTR_IDMAP != 0 && (errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EPERM)) { // EPERM: already mapped
		err = errUnmappable
	}
	var st unix.Stat_t
	if err == nil {
		err = unix.Fstat(tree, &st)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", source, err)
	}
	path := s.newPath()
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.Mkdir(path, 0o700)
	} else {
		err = os.WriteFile(path, nil, 0o600)
	}
	if err != nil {
		return "", err
	}
	return path, os.NewSyscallError("move_mount", unix.MoveMount(tree, "", unix.AT_FDCWD, path, unix.MOVE_MOUNT_F_EMPTY_PATH))
}

// Mount mounts a filesystem that a user namespace cannot mount itself, and returns its path.
func (s *Stage) Mount(fstype string, options []string) (string, error) {
	path, err := s.newDir()
	if err != nil {
		return "", err
	}
	return path, (&mount.Mount{Type: fstype, Source: fstype, Options: options}).Mount(path)
}

// Device creates a device file, which a user namespace cannot do itself, and returns its path. mode
// includes the file type, and the owners are IDs of the namespace.
func (s *Stage) Device(mode uint32, device uint64, uid, gid uint32) (string, error) {
	path := s.newPath()
	if err := unix.Mknod(path, mode, int(device)); err != nil {
		return "", os.NewSyscallError("mknod", err)
	}
	return path, errors.Join(os.Chown(path, s.hostID(uid), s.hostID(gid)), unix.Chmod(path, mode&0o777))
}

// LockedOptions returns the options of the mount at path that a bind mount in a user namespace must
// repeat. runc before 1.2 omits them, and the kernel then refuses the mount.
func LockedOptions(path string) (options []string, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(path, &st); err != nil {
		return nil, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	for flag, option := range map[int64]string{unix.ST_RDONLY: "ro", unix.ST_NOSUID: "nosuid", unix.ST_NODEV: "nodev", unix.ST_NOEXEC: "noexec"} {
		if st.Flags&flag != 0 {
			options = append(options, option)
		}
	}
	slices.Sort(options)
	return options, nil
}
