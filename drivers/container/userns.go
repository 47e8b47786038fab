package container

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/kernelversion"
	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers/container/internal/spec"
	"github.com/berthd/berth/drivers/internal/stage"
	"github.com/berthd/berth/internal/lib/distro"
)

// checkUserNamespaces returns the reason why containers cannot run in a user namespace on this host.
func checkUserNamespaces() error {
	if ok, _ := kernelversion.GreaterEqualThan(kernelversion.KernelVersion{Kernel: 5, Major: 19}); !ok { // overlays of ID-mapped layers
		return errors.New("they need Linux 5.19 or later")
	}
	if limit, err := os.ReadFile("/proc/sys/user/max_user_namespaces"); err != nil || strings.TrimSpace(string(limit)) == "0" {
		return errors.New("the kernel has them disabled (raise the sysctl user.max_user_namespaces)")
	}
	if userns.RunningInUserNS() {
		return errors.New("the agent itself runs in one")
	}
	if _, err := exec.LookPath("bindfs"); err != nil {
		return errors.New("bindfs is not installed (" + distro.Remedy(distro.Bindfs) + ")")
	}
	return nil
}

// checkSnapshots returns an error if the kernel is known to refuse ID-mapped mounts of the images in dir.
func (d *Driver) checkSnapshots(dir string) error {
	refused, known := d.unmappable.Load(dir)
	if !known {
		refused = refusesIDMapping(dir)
		d.unmappable.Store(dir, refused)
	}
	if refused.(bool) {
		return fmt.Errorf("the filesystem of %s does not support ID-mapped mounts (keep containerd's root directory on ext4, XFS or Btrfs)", dir)
	}
	return nil
}

// refusesIDMapping tries an ID-mapped mount of dir, and attaches it nowhere. Other failures prove nothing.
func refusesIDMapping(dir string) bool {
	users, err := mount.GetUsernsFD("0:65534:1", "0:65534:1")
	if err != nil {
		return false
	}
	defer users.Close()
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return false
	}
	defer unix.Close(tree)
	err = unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(users.Fd())})
	return errors.Is(err, unix.EINVAL)
}

// enterUserNamespace stages the root filesystem and the mounts, and puts the container in its group's user namespace.
func (l *launch) enterUserNamespace(ctx context.Context, snapshot []mount.Mount) (err error) {
	users := *l.request.UserNamespace
	if err := stage.Create(l.task.id, users.HostID); err != nil {
		return err
	}
	if err := stage.ExposeKernel(l.task.id); err != nil {
		return err
	}
	s := &stage.Stage{ID: l.task.id, Users: users, Cgroups: l.task.host.Group(loggerGroup).Procs()}
	if l.builder.Spec.Root.Path, err = s.Root(snapshot); err != nil {
		return err
	}
	if l.task.record.Sandboxed {
		users.Path = "" // runsc cannot join a user namespace
	}
	spec.JoinUserNamespace(l.builder.Spec, users)
	return l.builder.StageMounts(ctx, s)
}

// layerDir returns the directory that holds the changes to a snapshot, or "" if it is not an overlay.
func layerDir(snapshot []mount.Mount) string {
	for _, m := range snapshot {
		for _, option := range m.Options {
			if dir, ok := strings.CutPrefix(option, "upperdir="); ok {
				return dir
			}
		}
	}
	return ""
}
