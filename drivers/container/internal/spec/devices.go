package spec

import (
	"cmp"
	"math"
	"os"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/problem"
)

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
