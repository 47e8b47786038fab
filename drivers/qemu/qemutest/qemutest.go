// Package qemutest holds the qemu driver's drivertest configs, which run both in process and
// through package plugins. The guests are always emulated.
package qemutest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/internal/network/nodenet"
)

// Need skips the test if this host cannot run VMs.
func Need(t testing.TB) *guest.Guest {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root: cgroups")
	}
	for _, program := range []string{"qemu-system-x86_64", "qemu-img"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s (on Debian: qemu-system-x86, qemu-utils)", program)
		}
	}
	return guest.For(t, "amd64")
}

// Config returns a driver config with the given parent cgroup and image directory. It allows emulation, so
// that tests run without KVM.
func Config(g *guest.Guest, parent, dir string) qemu.Config {
	return qemu.Config{CgroupParent: parent, AllowEmulation: true, Images: image.Config{Dir: dir, HostDirs: []string{filepath.Dir(g.Kernel)}}}
}

// Machine returns the config of a VM that runs shell commands, and then a shell on its console.
func Machine(g *guest.Guest, commands ...string) drivertest.Config {
	return drivertest.Config{
		"kernel": g.Kernel, "initrd": g.Initrd, "cmdline": g.Cmdline(commands...), "accel": "tcg", "arch": g.Arch,
	}
}

// Program returns the config of a VM that runs a boot sector program. It panics if the guest
// cache is not writable.
func Program(g *guest.Guest, p guest.Program) drivertest.Config {
	path, err := g.ProgramDisk(p)
	if err != nil {
		panic(err)
	}
	return drivertest.Config{"image": path, "accel": "tcg", "arch": "amd64"}
}

// With returns a copy of c with additional keys.
func With(c drivertest.Config, more drivertest.Config) drivertest.Config {
	all := drivertest.Config{}
	for _, m := range []drivertest.Config{c, more} {
		for k, v := range m {
			all[k] = v
		}
	}
	return all
}

// Factory returns the drivertest factory for VMs under the given parent cgroup. The caller sets
// New.
func Factory(g *guest.Guest, parent string) drivertest.Factory {
	forever := With(Machine(g), drivertest.Config{"memory": map[string]any{"max": 512}})
	return drivertest.Factory{
		Forever: forever,
		// Without acpid the guest ignores the power button.
		Stubborn: Machine(g, "killall acpid; echo ready"),
		Ticks:    Machine(g, "tick"),
		// Print and Hog do not apply: a console is one stream, and a guest cannot exceed its memory.
		ExitWith: func(after time.Duration, _ int) drivertest.Config { return Program(g, guest.Program{Delay: after}) },
		Flood:    func(bytes int) drivertest.Config { return Program(g, guest.Program{Output: uint32(bytes)}) },
		Exec: &drivertest.ExecCommands{
			Task: func(t *testing.T) drivertest.Config { return Machine(g.WithAgent(t), "agent") },
			Echo: []string{"/bin/echo", "hello"}, Cat: []string{"/bin/cat"}, Exit3: []string{"/bin/sh", "-c", "exit 3"},
			Sleep: []string{"/bin/sleep", "600"}, Sleeping: []string{"/bin/pidof", "sleep"},
			Env: []string{"/bin/sh", "-c", `echo "$BERTH_TEST"`}, Missing: []string{"/no/such/program"},
		},
		NoExitCodes: true, LateLogs: true, Parallel: true,
		// Memory grows in multiples of 128 MiB, and Linux reserves 64 MiB (swiotlb) if hotplug is
		// possible.
		MemoryMiB: 256, OverheadMiB: 256, Patience: 3 * time.Minute,
		Console: &drivertest.Console{Config: forever, Greets: guest.Greeting, Say: "echo hel''lo\n", Answers: "hello"},
		Disked:  With(forever, drivertest.Config{"disk": []any{map[string]any{"name": "root", "size": 16}}}),
		Invalid: map[string]drivertest.Config{
			"config.kernl":       {"kernl": "x"},
			"config.machine":     With(forever, drivertest.Config{"machine": "c64"}),
			"config.accel":       With(forever, drivertest.Config{"accel": "kvm", "arch": "arm64"}),
			"config.cpu.model":   With(forever, drivertest.Config{"cpu": map[string]any{"model": "a -b"}}),
			"config.nic[0].mode": With(forever, drivertest.Config{"nic": []any{map[string]any{"name": "a", "mode": "vf"}}}),
			"config.cloud_init.user_data_file": With(forever, drivertest.Config{
				"cloud_init": map[string]any{"user_data_file": "../../secret"},
			}),
		},
		Failing: map[string]drivertest.Config{
			"no such CPU":    With(forever, drivertest.Config{"cpu": map[string]any{"model": "8086"}}),
			"no such bridge": With(forever, drivertest.Config{"nic": []any{map[string]any{"name": "a", "mode": "bridge", "bridge": "no-such-br"}}}),
		},
		Leftovers: func(t *testing.T, task *drivers.Task) []string { return leftovers(t, parent, task) },
	}
}

// leftovers lists a task's remaining cgroup, processes and network interfaces.
func leftovers(t *testing.T, parent string, task *drivers.Task) (found []string) {
	host, err := cgroup.Probe(parent)
	if err != nil {
		t.Fatal(err)
	}
	if host.Group(task.ID).Exists() {
		found = append(found, "its cgroup")
	}
	found = append(found, drivertest.Processes(task.Dirs.Alloc)...)
	interfaces, err := netlink.LinkList()
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range interfaces {
		if strings.HasPrefix(i.Attrs().Name, nodenet.TapPrefix(task.ID)) {
			found = append(found, "interface "+i.Attrs().Name)
		}
	}
	return found
}
