// Package spec builds the OCI runtime specification of a task, with Docker's defaults, and
// enforces the agent's policy on privileges and host paths.
package spec

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/config"
	"github.com/berthd/berth/drivers/container/internal/daemon"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Policy specifies which host access jobs may request.
type Policy struct {
	// Privileged allows privileged containers, any capability and any seccomp profile.
	Privileged bool
	// Capabilities may be added to the default set.
	Capabilities []string
	// HostPaths are the files and directories that may be bind-mounted.
	HostPaths []string
	// Devices are the host devices, and directories of devices, that a config may list.
	Devices []string
	// LXCFS is the mount point of lxcfs. Default: /var/lib/lxcfs.
	LXCFS string
}

// Builder holds a specification under construction.
type Builder struct {
	Spec   *specs.Spec
	Config *berthv1.ContainerConfig
	// ExtraGIDs are the groups that every process has, whatever its user. SetUser sets them.
	ExtraGIDs []uint32

	task   *drivers.Task
	policy Policy
	// checkedSources are the resolved host paths of the config block. They must not be resolved again.
	checkedSources []string
}

// Decode returns a task's config block.
func Decode(t *drivers.Task) (*berthv1.ContainerConfig, error) {
	c := &berthv1.ContainerConfig{}
	return c, config.Decode(t.Config, c)
}

// New validates a task and builds the parts of its specification that do not depend on the image.
func New(ctx context.Context, t *drivers.Task, policy Policy) (*Builder, error) {
	c, err := Decode(t)
	if err != nil {
		return nil, err
	}
	c.Check(t.Network.Namespace == "", func(field, _, reason string) { err = invalid(field, "%s", reason) })
	if err != nil {
		return nil, err
	}
	if field := c.UserNamespaceConflict(); field != "" && t.UserNamespace != nil {
		return nil, invalid(field, "%s needs the node's user IDs, but the group has a user namespace", field)
	}
	s, err := oci.GenerateSpec(namespaces.WithNamespace(ctx, daemon.Namespace), nil, &containers.Container{})
	if err != nil {
		return nil, err
	}
	b := &Builder{Spec: s, Config: c, task: t, policy: policy}
	b.setNetwork()
	b.setUlimits()
	b.setOOMScore()
	if err := b.addMounts(); err != nil {
		return nil, err
	}
	if err := b.setSecurity(ctx); err != nil {
		return nil, err
	}
	b.shareHostNamespaces()
	if err := b.addHostDevices(ctx); err != nil {
		return nil, err
	}
	b.addDevices()
	return b, b.addHooks()
}

// SetCgroup places the container in an existing cgroup. On cgroup v2 it also gets a cgroup namespace.
func (b *Builder) SetCgroup(path string, v2 bool) {
	b.Spec.Linux.CgroupsPath = path
	if v2 {
		b.Spec.Linux.Namespaces = append(b.Spec.Linux.Namespaces, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
}

func (b *Builder) setNetwork() {
	linux := b.Spec.Linux
	host, _ := os.Hostname()
	b.Spec.Hostname = cmp.Or(b.task.Network.Hostname, host)
	linux.Namespaces = slices.DeleteFunc(linux.Namespaces, func(ns specs.LinuxNamespace) bool { return ns.Type == specs.NetworkNamespace })
	linux.Sysctl = map[string]string{}
	if path := b.task.Network.Namespace; path != "" {
		linux.Namespaces = append(linux.Namespaces, specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: path})
		// As in Docker, any user may bind low ports and ping.
		linux.Sysctl["net.ipv4.ip_unprivileged_port_start"] = "0"
		linux.Sysctl[pingGroupRange] = "0 2147483647"
	}
	maps.Copy(linux.Sysctl, b.Config.GetSysctls())
	if b.task.UserNamespace != nil {
		limitPingGroups(linux.Sysctl)
	}
}

// shareHostNamespaces applies pid_mode and ipc_mode, which setSecurity has checked against the policy.
func (b *Builder) shareHostNamespaces() {
	pid, ipc := b.Config.GetPidMode() == "host", b.Config.GetIpcMode() == "host"
	b.Spec.Linux.Namespaces = slices.DeleteFunc(b.Spec.Linux.Namespaces, func(ns specs.LinuxNamespace) bool {
		return pid && ns.Type == specs.PIDNamespace || ipc && ns.Type == specs.IPCNamespace
	})
	for i, m := range b.Spec.Mounts {
		if ipc && m.Source == "shm" {
			b.Spec.Mounts[i] = specs.Mount{Type: "bind", Source: "/dev/shm", Destination: m.Destination, Options: []string{"rbind", "rw", "rprivate"}}
		}
	}
}

func invalid(field, format string, args ...any) *problem.Error {
	return problem.New(problem.Invalid, "config."+field, format, args...)
}
