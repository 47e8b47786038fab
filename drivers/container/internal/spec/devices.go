package spec

import (
	"cmp"
	"context"
	"errors"
	"math"
	"os"
	"slices"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/drivers/container/internal/hostpath"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// addHostDevices adds the devices of the config block with their owners and modes on the host. A
// directory stands for the devices below it.
func (b *Builder) addHostDevices(ctx context.Context) error {
	linux := b.Spec.Linux
	for _, text := range b.Config.GetDevices() {
		path, target, permissions, _ := berthv1.ParseContainerDevice(text) // validated by Check
		source, err := hostpath.Resolve(path, b.policy.Devices)
		if errors.Is(err, hostpath.ErrNotAllowed) {
			return invalid("devices", "this node does not allow the device %s", path).WithRemedy("add it to agent.container.allow_devices")
		}
		found := &specs.Spec{Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
		if err == nil {
			err = oci.WithDevices(source, target, permissions)(ctx, nil, nil, found)
		}
		if err != nil {
			return invalid("devices", "cannot use the device %s: %w", path, err)
		}
		if len(found.Linux.Devices) == 0 {
			return invalid("devices", "the directory %s contains no device", path)
		}
		for _, d := range found.Linux.Devices {
			linux.Devices = append(slices.DeleteFunc(linux.Devices, func(other specs.LinuxDevice) bool { return other.Path == d.Path }), d)
		}
		linux.Resources.Devices = append(linux.Resources.Devices, found.Linux.Resources.Devices...)
	}
	return nil
}

// addDevices adds the granted device nodes, accessible to all users, and allows them in the device
// cgroup.
func (b *Builder) addDevices() {
	linux := b.Spec.Linux
	for _, d := range b.task.DeviceNodes {
		linux.Devices = slices.DeleteFunc(linux.Devices, func(host specs.LinuxDevice) bool { return host.Path == d.Path })
		linux.Devices = append(linux.Devices, specs.LinuxDevice{
			Path: d.Path, Type: d.Type, Major: d.Major, Minor: d.Minor, FileMode: new(os.FileMode(0o666)),
		})
		linux.Resources.Devices = append(linux.Resources.Devices, specs.LinuxDeviceCgroup{
			Allow: true, Type: d.Type, Major: &d.Major, Minor: &d.Minor, Access: cmp.Or(d.Permissions, "rw"),
		})
	}
}

func (b *Builder) addHooks() error {
	hooks := &specs.Hooks{}
	stages := map[string]*[]specs.Hook{
		"prestart":        &hooks.CreateRuntime, // the OCI spec replaces prestart with createRuntime
		"createRuntime":   &hooks.CreateRuntime,
		"createContainer": &hooks.CreateContainer,
		"startContainer":  &hooks.StartContainer,
		"poststart":       &hooks.Poststart,
		"poststop":        &hooks.Poststop,
	}
	for _, h := range b.task.OCIHooks {
		stage := stages[h.Stage]
		if stage == nil {
			return problem.New(problem.Unsupported, "resources", "device hook %s has unknown stage %q", h.Path, h.Stage)
		}
		hook := specs.Hook{Path: h.Path, Args: h.Args, Env: h.Env}
		if h.Timeout > 0 {
			hook.Timeout = new(int(math.Ceil(h.Timeout.Seconds())))
		}
		*stage = append(*stage, hook)
		b.Spec.Hooks = hooks
	}
	return nil
}
