package container

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/kernelversion"
	"github.com/moby/sys/userns"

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
