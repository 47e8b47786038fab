package qemu

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/internal/stage"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// virtiofsdPaths are the locations of the Rust implementation and of the one in QEMU 7.
var virtiofsdPaths = []string{"/usr/libexec/virtiofsd", "/usr/lib/qemu/virtiofsd"}

func findVirtiofsd() string {
	if i := slices.IndexFunc(virtiofsdPaths, exists); i >= 0 {
		return virtiofsdPaths[i]
	}
	return ""
}

// guestMounts omits the mounts that only suit processes, such as /etc/resolv.conf.
func guestMounts(t *drivers.Task) []drivers.Mount {
	return slices.DeleteFunc(slices.Clone(t.Mounts), func(m drivers.Mount) bool { return !m.Shared })
}

// virtiofsScript mounts the directory $1 with the options $2 in its own namespace, and executes virtiofsd. The
// host enforces a read-only mount, because the guest can ignore it. virtiofsd holds a descriptor for each file that
// the guest caches.
const virtiofsScript = `mount --bind "$1" "$1" && mount -o "remount,bind,nodev,nosuid,$2" "$1" || exit
ulimit -n 1000000 2>/dev/null || ulimit -n "$(ulimit -Hn)"
shift 2; exec "$@"`

// startVirtiofs starts a virtiofsd for each mount, in the VM's cgroup. Each confines itself to its directory,
// and exits when QEMU disconnects.
func (d *Driver) startVirtiofs(ctx context.Context, t *drivers.Task, m *machine.Machine, group *cgroup.Group, user hostUser) (err error) {
	dir := stateDir(t.Dirs.State)
	var mapper *stage.Stage
	if len(m.MountTags) > 0 && !user.isRoot() {
		if mapper, err = newMapper(dir, group); err != nil {
			return problem.New(problem.Unavailable, "volume_mount", "preparing virtiofsd to run without root: %w", err).
				WithRemedy("allow user namespaces on the node%s", orRoot)
		}
	}
	for i, tag := range m.MountTags {
		at := slices.IndexFunc(t.Mounts, func(m drivers.Mount) bool { return m.Shared && berthv1.MountTag(m.Destination) == tag })
		if at < 0 {
			return problem.New(problem.Conflict, "volume_mount", "the task no longer has the mount %q", tag)
		}
		mount := t.Mounts[at]
		if info, err := os.Stat(mount.Source); err != nil || !info.IsDir() {
			return problem.New(problem.Invalid, "volume_mount", "the source of %s is not a directory", mount.Destination)
		}
		program := []string{d.host.get(ctx).Virtiofsd}
		if mapper != nil {
			if mount.Source, err = mapMount(ctx, mapper, mount); err != nil {
				return err
			}
			program = append([]string{"nsenter", "--user=" + mapper.Users.Path}, program...)
		}
		_ = os.Remove(dir.path(machine.MountSocket(i))) // left by an earlier boot
		listener, err := listenIn(string(dir), machine.MountSocket(i))
		if err != nil {
			return unavailable("creating the socket of virtiofsd", err)
		}
		_, err = start(dir, group, []*os.File{listener}, 0, "unshare", slices.Concat(
			[]string{"--mount", "/bin/sh", "-c", virtiofsScript, "sh", mount.Source, accessOption(mount)}, program,
			// Both implementations accept these options. They have no common one for the log level.
			[]string{"--fd=3", "--rlimit-nofile=0", "-o", "source=" + mount.Source, "-o", "cache=auto", "-o", "modcaps=-mknod"},
		))
		if listener.Close(); err != nil {
			return unavailable("starting virtiofsd", err)
		}
	}
	return nil
}

func accessOption(m drivers.Mount) string {
	if m.ReadOnly {
		return "ro"
	}
	return "rw"
}

// mountOnEveryBoot returns the lines of cloud-config that mount the virtiofs devices. The module "mounts" would
// skip a source that is not a block device.
func mountOnEveryBoot(mounts []drivers.Mount) string {
	var text strings.Builder
	text.WriteString("bootcmd:\n")
	for _, m := range mounts {
		command, _ := json.Marshal([]string{ // only strings
			"sh", "-c", `mkdir -p "$2" && mount -t virtiofs -o "$3" -- "$1" "$2"`, "sh", berthv1.MountTag(m.Destination), m.Destination, accessOption(m),
		})
		fmt.Fprintf(&text, "- %s\n", command)
	}
	return text.String()
}
