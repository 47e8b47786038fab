package spec

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/container/internal/hostpath"
	"github.com/berthd/berth/drivers/internal/grant"
	"github.com/berthd/berth/internal/lib/distro"
	"github.com/berthd/berth/internal/storage/csidir"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// initPath is on the /dev tmpfs, so mounting it does not modify the root filesystem.
const initPath = "/dev/init"

// defaultShmMiB is the size of containerd's /dev/shm.
const defaultShmMiB = 64

// initPrograms are statically linked, so they run in any image.
var initPrograms = []string{"tini-static", "catatonit", "docker-init", "/usr/libexec/docker/docker-init"}

func (b *Builder) taskDirs() []drivers.Mount {
	dirs := b.task.Dirs
	return slices.DeleteFunc([]drivers.Mount{
		{Source: dirs.Task, Destination: "/local"},
		{Source: dirs.Shared, Destination: "/alloc"},
		{Source: dirs.Secrets, Destination: "/secrets"},
	}, func(m drivers.Mount) bool { return m.Source == "" })
}

func (b *Builder) addMounts() error {
	c := b.Config
	b.Spec.Root.Readonly = c.GetReadOnlyRootfs()
	b.unmount("/run") // containerd's tmpfs would hide directories such as /run/postgresql
	b.mount("cgroup", "cgroup", "/sys/fs/cgroup", "nosuid", "noexec", "nodev", "ro")
	if size := b.shmSizeMiB(); size > 0 {
		b.mount("tmpfs", "shm", "/dev/shm", "nosuid", "noexec", "nodev", "mode=1777", fmt.Sprintf("size=%dm", size))
	}
	for i, kib := range slices.Sorted(maps.Keys(grant.Limits(b.task, false).Hugepages)) {
		path := "/dev/hugepages"
		if i > 0 {
			path += fmt.Sprintf("-%dkB", kib)
		}
		b.mount("hugetlbfs", "hugetlbfs", path, "nosuid", "nodev", "mode=1777", fmt.Sprintf("pagesize=%dK", kib))
	}
	requested, err := b.requestedBinds()
	if err != nil {
		return err
	}
	views, err := b.lxcfsBinds()
	if err != nil {
		return err
	}
	for _, m := range slices.Concat(views, b.taskDirs(), b.task.Mounts, requested) {
		if err := b.bind(m); err != nil {
			return err
		}
	}
	for _, m := range c.GetTmpfs() {
		mode, _ := m.Permissions() // validated by Check
		b.mount("tmpfs", "tmpfs", m.GetPath(), "nosuid", "nodev", fmt.Sprintf("mode=%o", mode), fmt.Sprintf("size=%dm", m.GetSizeMib()))
	}
	slices.SortStableFunc(b.Spec.Mounts, func(x, y specs.Mount) int { // parents first
		return strings.Count(x.Destination, "/") - strings.Count(y.Destination, "/")
	})
	for _, m := range requested {
		if err := b.createMountPoints(m); err != nil {
			return invalid("mounts", "cannot create a mount point in %s: %w", m.Destination, err)
		}
	}
	return nil
}

// createMountPoints prepares a read-only mount of the task's own files for the mounts below it,
// which the runtime cannot do. It changes no other directory of the host.
func (b *Builder) createMountPoints(parent drivers.Mount) error {
	for _, dir := range []string{b.task.Dirs.Task, b.task.Dirs.Secrets} {
		dir, _ = filepath.EvalSymlinks(dir) // as in parent.Source; Rel refuses ""
		source, _ := filepath.Rel(dir, parent.Source)
		if !parent.ReadOnly || !filepath.IsLocal(source) {
			continue
		}
		for _, m := range b.Spec.Mounts {
			below, ok := strings.CutPrefix(m.Destination, filepath.Clean(parent.Destination)+"/")
			if !ok {
				continue
			}
			create := mkdirIn
			if m.Type == "bind" {
				if info, err := os.Stat(m.Source); err != nil {
					continue // the runtime reports it
				} else if !info.IsDir() {
					create = touchIn
				}
			}
			if err := create(dir, filepath.Join(source, below)); err != nil {
				return err
			}
		}
	}
	return nil
}

// shmSizeMiB returns the size of /dev/shm, or 0 for the default. NCCL and PyTorch's data loaders fail
// with the default, so a task with a GPU may fill its memory limit, which the contents count against.
func (b *Builder) shmSizeMiB() uint64 {
	if size := b.Config.GetShmSizeMib(); size > 0 {
		return uint64(size)
	}
	accelerated := slices.ContainsFunc(b.task.Grant.GetDevices(), func(d *berthv1.DeviceGrant) bool {
		return d.GetKind() == "gpu" || d.GetKind() == "mig" || d.GetKind() == "accelerator"
	})
	if !accelerated {
		return 0
	}
	return max(defaultShmMiB, grant.Limits(b.task, false).MemoryBytes>>20)
}

// requestedBinds resolves the bind mounts of the config block.
func (b *Builder) requestedBinds() ([]drivers.Mount, error) {
	// Exclude the shared directory: another task could swap in a symlink after the check.
	own := []string{b.task.Dirs.Task, b.task.Dirs.Secrets}
	var binds []drivers.Mount
	for i, m := range b.Config.GetMounts() {
		field, path := fmt.Sprintf("mounts[%d].host_path", i), m.GetHostPath()
		if m.GetCreate() {
			if err := mkdirIn(b.task.Dirs.Task, path); err != nil {
				return nil, invalid(field, "cannot create %s: %w", path, err)
			}
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(b.task.Dirs.Task, path)
		}
		allowed := slices.Concat(own, b.policy.HostPaths)
		if b.task.UserNamespace != nil && slices.ContainsFunc(own, func(dir string) bool { return strings.HasPrefix(path, dir+"/") }) {
			allowed = own // limits refuse host paths, and a symlink of the task must not reach them
		}
		source, err := hostpath.Resolve(path, allowed)
		if errors.Is(err, fs.ErrNotExist) { // the path is allowed
			if err = csidir.CreateOwn(path, b.task.Namespace, b.task.Job); err == nil {
				source, err = hostpath.Resolve(path, allowed)
			}
		}
		if errors.Is(err, hostpath.ErrNotAllowed) {
			return nil, invalid(field, "this node does not allow mounting %s", m.GetHostPath()).
				WithRemedy("use a volume, or add the path to agent.container.host_paths")
		} else if err != nil {
			return nil, invalid(field, "cannot mount %s: %w", m.GetHostPath(), err)
		}
		b.checkedSources = append(b.checkedSources, source)
		binds = append(binds, drivers.Mount{Source: source, Destination: m.GetPath(), ReadOnly: !m.GetWritable(), Propagation: m.GetPropagation()})
	}
	if !b.Config.GetInit() {
		return binds, nil
	}
	for _, name := range initPrograms {
		if path, err := exec.LookPath(name); err == nil {
			return append(binds, drivers.Mount{Source: path, Destination: initPath, ReadOnly: true}), nil
		}
	}
	return nil, problem.New(problem.Unsupported, "config.init", "this node has no init program for containers").WithRemedy("%s", distro.Remedy(distro.ContainerInit))
}

// mkdirIn creates a directory below dir, unless the path exists. It follows no symlink out of dir.
func mkdirIn(dir, path string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if _, err := root.Lstat(path); err == nil {
		return nil
	}
	return root.MkdirAll(path, 0o755)
}

// touchIn is like mkdirIn, but creates an empty file.
func touchIn(dir, path string) error {
	if err := mkdirIn(dir, filepath.Dir(path)); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	f, err := root.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return f.Close()
}

// chownCreated gives the directories of mounts with create to the container's user while they are
// empty. An earlier Builder, which only validated the task, may have created them.
func (b *Builder) chownCreated() error {
	for _, m := range b.Config.GetMounts() {
		if !m.GetCreate() {
			continue
		}
		if err := chownIfEmpty(b.task.Dirs.Task, m.GetHostPath(), b.Spec.Process.User); err != nil {
			return fmt.Errorf("cannot set the owner of %s: %w", m.GetHostPath(), err)
		}
	}
	return nil
}

func chownIfEmpty(dir, path string, owner specs.User) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if info, _ := root.Lstat(path); info == nil || !info.IsDir() {
		return nil
	}
	if entries, err := fs.ReadDir(root.FS(), filepath.Clean(path)); err != nil || len(entries) > 0 {
		return err
	}
	return root.Lchown(path, int(owner.UID), int(owner.GID))
}

func (b *Builder) bind(m drivers.Mount) error {
	access, propagation := "rw", cmp.Or(m.Propagation, "rprivate")
	if m.ReadOnly {
		access = "ro"
	}
	if propagation != "rprivate" {
		if !propagates(m.Source, propagation) {
			return invalid("mounts", "cannot mount %s with propagation %s: it is not on a shared mount", m.Source, propagation).
				WithRemedy("run mount --make-rshared on its mount point")
		}
		if b.Spec.Linux.RootfsPropagation != "rshared" {
			b.Spec.Linux.RootfsPropagation = propagation
		}
	}
	b.mount("bind", m.Source, m.Destination, "rbind", access, propagation)
	return nil
}

// propagates reports whether the mount that contains path supports a propagation mode. The
// kernel silently ignores the mode otherwise.
func propagates(path, mode string) bool {
	path, _ = filepath.EvalSymlinks(path)
	parents, _ := mountinfo.GetMounts(mountinfo.ParentsFilter(path))
	nearest := &mountinfo.Info{}
	for _, m := range parents {
		if len(m.Mountpoint) >= len(nearest.Mountpoint) && (m.Mountpoint == "/" || strings.HasPrefix(path+"/", m.Mountpoint+"/")) {
			nearest = m
		}
	}
	return strings.Contains(nearest.Optional, "shared:") || mode == "rslave" && strings.Contains(nearest.Optional, "master:")
}

// mount adds a mount, which replaces an earlier one at the same destination.
func (b *Builder) mount(fstype, source, destination string, options ...string) {
	destination = filepath.Clean(destination)
	b.unmount(destination)
	b.Spec.Mounts = append(b.Spec.Mounts, specs.Mount{Type: fstype, Source: source, Destination: destination, Options: options})
}

func (b *Builder) unmount(destination string) {
	b.Spec.Mounts = slices.DeleteFunc(b.Spec.Mounts, func(m specs.Mount) bool { return m.Destination == destination })
}
