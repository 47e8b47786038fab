package qemu_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/network/nodenet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A rate-limited multi-queue tap is created and removed with its VM, also across a suspend.
func TestBridge(t *testing.T) {
	f := setUp(t)
	bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "berthtest0"}}
	if err := netlink.LinkAdd(bridge); err != nil {
		t.Skipf("cannot create a bridge: %v", err)
	}
	t.Cleanup(func() { _ = netlink.LinkDel(bridge) })
	task := f.task(qemutest.With(qemutest.Machine(f.g), drivertest.Config{"nic": []any{
		map[string]any{"name": "one", "mode": "bridge", "bridge": "berthtest0", "rate_mbit": 100},
		map[string]any{"name": "two", "mode": "bridge", "bridge": "berthtest0", "queues": 2},
	}}))
	taps := func() (n int) {
		all, err := netlink.LinkList()
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range all {
			if strings.HasPrefix(l.Attrs().Name, nodenet.TapPrefix(task.ID)) && l.Attrs().MasterIndex == bridge.Attrs().Index {
				n++
			}
		}
		return n
	}
	h := f.start(task)
	if n := taps(); n != 2 {
		t.Errorf("%d taps of a VM with two interfaces", n)
	}
	for _, step := range []struct {
		action string
		want   int
	}{{"suspend", 0}, {"resume", 2}} {
		if err := f.d.Control(f.ctx(), task.ID, drivers.Action(step.action)); err != nil {
			t.Fatal(err)
		}
		if n := taps(); n != step.want {
			t.Errorf("%d taps after %s, want %d", n, step.action, step.want)
		}
	}
	f.restartAgent()
	if err := f.d.Remove(f.ctx(), task, h); err != nil {
		t.Fatal(err)
	}
	all, err := netlink.LinkList()
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range all {
		if strings.HasPrefix(l.Attrs().Name, nodenet.TapPrefix(task.ID)) {
			t.Errorf("%s is left", l.Attrs().Name)
		}
	}
}

func TestNoHugepages(t *testing.T) {
	f := setUp(t)
	task := f.task(qemutest.Machine(f.g))
	pages := []*berthv1.Hugepages{{SizeKib: 2048, Count: 1 << 20}}
	task.Resources.Hugepages, task.Grant.Cells[0].Hugepages = pages, pages
	_, err := f.d.Start(f.ctx(), task)
	if !problem.Is(err, problem.Unavailable) || problem.From(err).Field != "resources.hugepages" {
		t.Errorf("Start = %v", err)
	}
	t.Log(err)
}

// QEMU drops its privileges after opening its files.
func TestUser(t *testing.T) {
	f := setUp(t)
	task := f.task(qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", pingHost, "tick"), drivertest.Config{
		"disk": []any{map[string]any{"name": "data", "size": 16}},
	}))
	h := f.start(task)
	info, err := os.Stat(filepath.Join("/proc", strconv.Itoa(h.PID)))
	if err != nil || info.Sys().(*syscall.Stat_t).Uid == 0 {
		t.Errorf("QEMU runs as root: %v", err)
	}
	f.awaitConsole(task, "boot 1 of")
	f.hotplugAsUser(task)
	if _, err := f.d.Screenshot(f.ctx(), task.ID); err != nil {
		t.Error(err)
	}
	for _, action := range []string{"suspend", "resume"} {
		if err := f.d.Control(f.ctx(), task.ID, drivers.Action(action)); err != nil {
			t.Fatal(err)
		}
	}
	f.awaitConsole(task, "tick 2")
	if err := f.d.Stop(f.ctx(), task.ID, "", testTimeout); err != nil {
		t.Fatal(err)
	}
	if exit := f.wait(task); !exit.OK() {
		t.Errorf("exited with %+v", exit)
	}
}

// subnet is unique to this process, because test runs may be concurrent.
var subnet = fmt.Sprintf("10.99.%d.", os.Getpid()%250)

// pingHost makes a guest ping the host through a hotplugged interface.
var pingHost = strings.ReplaceAll("(until ip address add NET.2/24 dev eth1; do sleep 1; done; ip link set eth1 up; "+
	"until ping -c 1 NET.1; do sleep 1; done; echo host reached) >/dev/console 2>&1 &", "NET.", subnet)

// hotplugAsUser hotplugs disks and interfaces into an unprivileged QEMU.
func (f *fixture) hotplugAsUser(t *drivers.Task) {
	f.Helper()
	name := fmt.Sprintf("berth%d", os.Getpid())
	bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name}}
	if err := netlink.LinkAdd(bridge); err != nil {
		f.Skipf("cannot create a bridge: %v", err)
	}
	f.Cleanup(func() { _ = netlink.LinkDel(bridge) })
	address, err := netlink.ParseAddr(subnet + "1/24")
	if err := errors.Join(err, netlink.AddrAdd(bridge, address), netlink.LinkSetUp(bridge)); err != nil {
		f.Fatal(err)
	}
	_, err = f.update(t, qemutest.With(t.Config.AsMap(), drivertest.Config{
		"disk": []any{
			map[string]any{"name": "data", "size": 32}, map[string]any{"name": "more", "size": 16},
			map[string]any{"name": "scsi", "size": 16, "bus": "scsi"},
		},
		"nic": []any{
			map[string]any{"name": "default"}, map[string]any{"name": "tap", "mode": "bridge", "bridge": name},
			map[string]any{"name": "queues", "mode": "bridge", "bridge": name, "queues": 2},
		},
	}), 1000, 96)
	if err != nil {
		f.Fatalf("Update of an unprivileged QEMU: %v", err)
	}
	f.awaitConsole(t, "host reached")
	f.snapshot(t, drivers.SnapshotRequest{Name: "s"})
	if result := f.copy(t, f.TempDir(), drivers.CopyRequest{Snapshot: "s"}); len(result.Files) != 3 {
		f.Errorf("a copy of three disks has %v", result.Files)
	}
}
