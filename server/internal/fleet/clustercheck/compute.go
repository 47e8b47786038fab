package clustercheck

import (
	"context"
	"errors"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/fleet/checkfiles"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// heartbeat starts the line that the guest prints every second.
	heartbeat               = "tick "
	vmCPUMilli, vmMemoryMiB = 500, 256
)

// usable returns nil if a node can run the test of a driver that it has. A driver that is unhealthy in the node's whole
// pool is one that the pool does not use, because agents enable every driver by default.
func (t *run) usable(n *berthv1.Node, d *berthv1.DriverInfo) *result {
	switch {
	case !d.GetHealthy() && t.inUse[poolDriver{poolOf(n), d.GetName()}]:
		return failed("the driver %s works on other hosts of the pool, but not here: %s", d.GetName(), d.GetMessage()).
			then("run berth doctor on the host, or remove %s from agent.drivers", d.GetName())
	case !d.GetHealthy():
		return skipped("no host of the pool can use the driver %s: %s", d.GetName(), d.GetMessage())
	case d.GetVmHost().LacksKVM():
		return failed("%s", d.GetVmHost().GetKvmProblem()).then("%s", d.GetVmHost().Remedy())
	case filesOf(n) == "":
		return unknown("the host lacks the check's guest and image").
			then("install Berth's package or release archive, or in a build from source run make check-files; then restart the agent")
	}
	return nil
}

func (t *run) testVM(ctx context.Context, n *berthv1.Node) *result {
	d := driverOf(n, "qemu")
	if d == nil {
		return nil
	}
	if r := t.usable(n, d); r != nil {
		return r
	}
	accel := ""
	err := t.with(ctx, "vm", vmGroup(n), func(a *berthv1.Alloc) error {
		err := t.awaitGuest(ctx, a, "the guest has not booted")
		for _, task := range t.Store.View().Alloc(a.GetId()).GetTasks() {
			accel = task.GetHardware().GetAccel()
		}
		return err
	}, n)
	switch problem := n.VMHost().GetKvmProblem(); {
	case err != nil:
		return resultOf(err, "run berth doctor on the host, and see the kernel's log")
	case accel == berthv1.AccelKVM:
		return passed("ok")
	case problem == "":
		return failed("the host reports KVM, but the VM was emulated").then("restart the agent, which tests KVM again")
	default:
		return &result{outcome: berthv1.CheckResult_ok, summary: "emulated", cause: "the VM was emulated, as agent.qemu.allow_emulation permits: " + problem}
	}
}

// vmGroup returns a VM that boots the check's guest. Its empty disk is copied in a live migration.
func vmGroup(n *berthv1.Node) *berthv1.Group {
	console := "ttyS0"
	if n.GetArch() == "arm64" {
		console = "ttyAMA0"
	}
	config := &berthv1.QemuConfig{
		Kernel: filesOf(n) + "/" + checkfiles.Kernel, Initrd: filesOf(n) + "/" + checkfiles.Initrd,
		// The timer check fails on a busy host, and the tests of ciphers only lengthen the boot.
		Cmdline: "console=" + console + " quiet no_timer_check cryptomgr.notests -- tick",
		Disks:   []*berthv1.QemuDisk{{Name: "data", SizeMib: 16}},
	}
	g := newGroup(&berthv1.Task{Driver: "qemu", Config: resource.Encode(config), Resources: &berthv1.Resources{CpuMilli: vmCPUMilli, MemoryMib: vmMemoryMiB}})
	g.Network = nil // a VM has a NIC, which gets the default network
	return g
}

// awaitGuest waits until the guest of an allocation prints a heartbeat that is not an old one. failure describes a timeout.
func (t *run) awaitGuest(ctx context.Context, a *berthv1.Alloc, failure string) error {
	timed, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var console string
	alive := errors.New("the guest is alive")
	logs := &berthv1.LogsRequest{AllocId: a.GetId(), Task: taskName, Follow: true, TailLines: 1}
	err := t.Order(timed, a.GetNodeId(), &berthv1.StreamOrder{Order: &berthv1.StreamOrder_Logs{Logs: logs}}, func(f *berthv1.StreamFrame) error {
		if console = console[max(0, len(console)-maxOutput):] + string(f.GetLog().GetData()); strings.Count(console, heartbeat) >= 2 {
			return alive
		}
		return nil
	})
	switch {
	case errors.Is(err, alive):
		return nil
	case err == nil:
		return failed("%s: QEMU has exited: %s", failure, reasonOf(t.Store.View().Alloc(a.GetId())))
	case timed.Err() != nil && ctx.Err() == nil:
		return failed("%s after %s; its console ends with %q", failure, startTimeout, console[max(0, len(console)-200):])
	}
	return lostAgent(err)
}

func (t *run) testContainer(ctx context.Context, n *berthv1.Node) *result {
	d := driverOf(n, "container")
	if d == nil {
		return nil
	}
	if r := t.usable(n, d); r != nil {
		return r
	}
	if n.GetHardware().GetSimulated() != "" {
		return skipped("the cores are simulated")
	}
	task := containerTask(n)
	task.Resources.Cores = 1
	err := t.with(ctx, "container", newGroup(task), func(a *berthv1.Alloc) error {
		for _, cell := range a.GetAssignment().GetTasks()[0].GetCells() {
			if cell.GetCpus() != "" {
				_, err := t.probe(ctx, a, "cores", cell.GetCpus())
				return err
			}
		}
		return errors.New("the allocation was granted no core")
	}, n)
	if err != nil {
		return resultOf(err, "run berth doctor on the host, which checks containerd and the cgroup controllers")
	}
	return passed("ok")
}
