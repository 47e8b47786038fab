package qemu_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// reported returns the hardware that the driver reports for a VM.
func (f *fixture) reported(t *drivers.Task) (h *berthv1.VMHardware) {
	ctx, cancel := context.WithCancel(f.ctx())
	defer cancel()
	_ = f.d.Observe(ctx, t.ID, func(c drivers.Condition) { h = c.Hardware; cancel() })
	return h
}

// hardware returns a running VM's hardware, after checking that QEMU agrees with the driver.
func (f *fixture) hardware(t *drivers.Task) *berthv1.VMHardware {
	f.Helper()
	mon, err := qmp.Dial(f.ctx(), t.Dirs.State, machine.SpareQMPSocket)
	f.must(err)
	defer mon.Close()
	var class string
	var generation struct{ GUID string }
	f.must(mon.Run(f.ctx(), "qom-get", block{"path": "/machine", "property": "type"}, &class))
	_ = mon.Run(f.ctx(), "query-vm-generation-id", nil, &generation) // fails without the device
	var guest struct{ UUID string }
	f.must(mon.Run(f.ctx(), "query-uuid", nil, &guest))
	if reported := f.reported(t).GetDefaultUuid(); reported != guest.UUID {
		f.Errorf("the guest has the UUID %s, but the driver reports %q", guest.UUID, reported)
	}
	h := f.reported(t).WithoutCPU()
	if class != h.GetMachineType()+"-machine" || generation.GUID != h.GetGenerationId() {
		f.Errorf("QEMU has %s and the generation %q, but the driver reports %v", class, generation.GUID, h)
	}
	return h
}

func (f *fixture) restart(t *drivers.Task) {
	f.Helper()
	f.must(f.d.Remove(f.ctx(), t, nil))
	f.start(t)
}

func (f *fixture) wantHardware(t *drivers.Task, when string, want *berthv1.VMHardware) {
	f.Helper()
	if got := f.hardware(t); !proto.Equal(got, want) {
		f.Errorf("%s: got %v, want %v", when, got, want)
	}
}

// wantRenewed checks that a VM has old's hardware with another generation ID, and returns it.
func (f *fixture) wantRenewed(t *drivers.Task, when string, old *berthv1.VMHardware) *berthv1.VMHardware {
	f.Helper()
	got := f.hardware(t)
	if got.GetMachineType() != old.GetMachineType() || got.GetVersion() != old.GetVersion() || got.GetGenerationId() == old.GetGenerationId() {
		f.Errorf("%s: got %v, want %v with a new generation ID", when, got, old)
	}
	return got
}

func TestHardwareIsPartOfTheVM(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	from, to := f.task(f.idleVM()), dest.task(f.idleVM())
	from.Platform.MachineTypes = []string{"pc-q35-7.1"}
	f.start(from)
	first := f.hardware(from)
	if first.GetVersion() != 2 || first.GetMachineType() != "pc-q35-7.1" || first.GetGenerationId() == "" {
		t.Fatalf("a new VM has %v", first)
	}
	from.Platform.MachineTypes = nil // the pool's QEMU was upgraded
	f.restart(from)
	f.wantHardware(from, "after a restart", first)

	f.snapshot(from, drivers.SnapshotRequest{Name: "disks"})
	f.snapshot(from, drivers.SnapshotRequest{Name: "memory", Memory: true})
	last := first
	for _, name := range []string{"disks", "memory"} {
		from.Config.Fields["machine_version"] = structpb.NewStringValue("7.2")
		f.restart(from)
		delete(from.Config.Fields, "machine_version")
		f.restart(from)
		f.wantHardware(from, "after an upgrade", &berthv1.VMHardware{Version: 2, MachineType: "pc-q35-7.2", GenerationId: last.GetGenerationId(), Accel: "tcg"})
		f.must(f.d.Revert(f.ctx(), from.ID, name))
		last = f.wantRenewed(from, "after reverting to "+name, last)
		f.must(f.d.DeleteSnapshot(f.ctx(), from.ID, name))
	}

	desc, err := f.d.Describe(f.ctx(), from.ID)
	f.must(err)
	var forEarlierAgents struct{ Machine *machine.Machine }
	if f.must(json.Unmarshal(desc, &forEarlierAgents)); forEarlierAgents.Machine != nil {
		t.Error("an earlier agent would receive the VM with its own hardware")
	}
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	dest.wantHardware(to, "after a migration", last)
	dest.restart(to)
	dest.wantHardware(to, "after a migration and a restart", last)
}

// A root volume carries no hardware. A state volume does, and the servers pass on what the last allocation had.
func TestHardwareOfAVMOnVolumes(t *testing.T) {
	f := setUp(t)
	root, state := f.encryptedVolume("root", 4), f.encryptedVolume("state", berthv1.StateVolumeMiB)
	root.Blank = true
	boot := func(previous *berthv1.VMHardware, more drivertest.Config) *drivers.Task {
		task := f.task(qemutest.With(f.haltedVM(volumeDisk("root")), more))
		task.Volumes, task.Platform.Previous = []drivers.Volume{root, state}, previous
		f.start(task)
		root.Blank = false
		return task
	}
	task := boot(nil, drivertest.Config{"state_volume": "state", "machine_version": "7.1"})
	first := f.hardware(task)
	f.must(f.d.Remove(f.ctx(), task, nil))
	task = boot(first, nil)
	f.wantHardware(task, "in the next allocation", first)
	f.must(f.d.Remove(f.ctx(), task, nil))
	f.wantRenewed(boot(nil, drivertest.Config{"state_volume": "state"}), "as a copy", first)
}

func TestRestoreRenewsTheGeneration(t *testing.T) {
	f := setUp(t)
	task, dir := f.task(f.haltedVM(disk("own", nil), volumeDisk("data"))), t.TempDir()
	task.Volumes = []drivers.Volume{f.fileVolume("data", 4)}
	f.start(task)
	last := f.hardware(task)
	f.copy(task, dir, drivers.CopyRequest{})
	layers := []drivers.DiskLayers{{Disk: "own", Files: []string{filepath.Join(dir, "own.qcow2")}}}
	f.must(f.d.RestoreWith(f.ctx(), task.ID, layers, nil, nil))
	last = f.wantRenewed(task, "after a restore of its own disk", last)
	f.must(f.d.RestoreWith(f.ctx(), task.ID, nil, nil, func() error { return nil }))
	last = f.wantRenewed(task, "after a restore of its volume", last)

	task.Volumes[0].RewindTimeMs = 5
	f.restart(task)
	last = f.wantRenewed(task, "after a revert of the volume alone", last)
	f.restart(task)
	f.wantHardware(task, "after the next restart", last)
}

// A new VM has several queues without naming a hardware version, and an earlier one keeps its single queue, also
// through a suspend. The agent creates the same tap for both.
func TestQueuesOnATenantNetwork(t *testing.T) {
	f := setUp(t)
	for version, want := range map[uint32]int{1: 1, 2: 2} {
		tap := &netlink.Tuntap{
			LinkAttrs: netlink.LinkAttrs{Name: fmt.Sprintf("bq%d-%d", version, os.Getpid())}, Mode: netlink.TUNTAP_MODE_TAP,
			Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR | netlink.TUNTAP_MULTI_QUEUE,
		}
		f.must(netlink.LinkAdd(tap))
		t.Cleanup(func() { _ = netlink.LinkDel(tap) })
		for _, queue := range tap.Fds {
			f.must(queue.Close())
		}
		task := f.task(f.haltedVM())
		task.Platform.HardwareVersion, task.Network.Taps = version, []drivers.Tap{{Network: "lan", Name: tap.Name, MAC: "02:00:00:00:00:01"}}
		f.start(task)
		f.act(task, drivers.ActionSuspend)
		f.act(task, drivers.ActionResume)
		var several bool
		f.monitor(task, "qom-get", block{"path": "/machine/peripheral/nic-lan", "property": "mq"}, &several)
		link, err := netlink.LinkByName(tap.Name)
		f.must(err)
		if open := link.(*netlink.Tuntap); open.Queues+open.DisabledQueues != want || several != (want > 1) {
			t.Errorf("version %d: the tap has %d+%d queues, and the guest's interface several: %v", version, open.Queues, open.DisabledQueues, several)
		}
	}
}

// forgetHardware leaves a running VM's files as release df3de830 wrote them.
func (f *fixture) forgetHardware(t *drivers.Task) {
	f.d.Close()
	var r map[string]json.RawMessage
	text, err := os.ReadFile(recordOf(t))
	f.must(err)
	f.must(json.Unmarshal(text, &r))
	delete(r, "hardware")
	text, err = json.Marshal(r)
	f.must(err)
	f.must(os.WriteFile(recordOf(t), text, 0o600))
	f.must(os.Remove(filepath.Join(t.Dirs.Task, "machine", "hardware.json")))
	f.restartAgent()
}

func TestEarlierVMKeepsItsHardware(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	from, to := f.task(f.idleVM()), dest.task(f.idleVM())
	from.Platform = &berthv1.VMPlatform{MachineTypes: []string{"pc-q35-7.1"}}
	original := &berthv1.VMHardware{Version: 1, MachineType: "pc-q35-7.1", Accel: "tcg"}
	f.start(from)
	f.forgetHardware(from)
	from.Platform = to.Platform
	f.must(f.d.Recover(f.ctx(), from, nil))
	f.wantHardware(from, "after its adoption", original)
	f.restart(from)
	f.wantHardware(from, "after a restart", original)
	if line := f.migrateTo(dest, from, to, f.offerTo(dest, from, to)); strings.Contains(line, "disable_s3") || strings.Contains(line, "svm=off") {
		t.Errorf("the VM was received with other hardware: %q", line)
	}
	dest.wantHardware(to, "after a migration", original)
}

func TestGuestCannotSleepUnnoticed(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	config := qemutest.Machine(f.g, "echo modes $(cat /sys/power/mem_sleep) nesting $(grep -c svm /proc/cpuinfo)",
		"grep -q deep /sys/power/mem_sleep && echo mem >/sys/power/state && echo awake $((6*7))")
	modern, original := f.task(config), f.task(config)
	original.Platform = nil
	f.start(modern)
	f.start(original)
	f.awaitConsole(modern, "modes [s2idle] nesting 0")
	f.awaitConsole(original, "awake 42")
}

// The target gives the guest neither more nor fewer features, whatever the hosts' kernels list.
func TestMigrationComparesTheGuestsCPU(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	info, err := f.d.Probe(f.ctx())
	f.must(err)
	host := info.GetVmHost()
	if runtime.GOARCH != "amd64" {
		t.Skip("needs amd64")
	}
	config := qemutest.With(f.idleVM(), drivertest.Config{"accel": host.Accel()})
	from, to := f.task(config), dest.task(config)
	from.Platform.Cpu = proto.CloneOf(host.GetCpu())
	from.Platform.Cpu.Features = slices.DeleteFunc(from.Platform.Cpu.Features, func(name string) bool { return name == "aes" })
	f.start(from)
	f.waitUntil("the guest's CPU", func() bool { return f.reported(from).GetCpu() != nil })
	guest := f.reported(from).GetCpu()
	if !host.GetCpu().Has("aes") || guest.Has("aes") || guest.CanNest() || !guest.Has("sse2") || guest.GetAddressBits() == 0 {
		t.Fatalf("on a host with %v, the guest has %v", host.GetCpu(), guest)
	}

	desc, err := f.d.Describe(f.ctx(), from.ID)
	f.must(err)
	receive := func(replacements ...string) ([]byte, error) {
		changed := strings.NewReplacer(replacements...).Replace(string(desc))
		return dest.d.Receive(f.ctx(), to, &drivers.ReceiveRequest{Description: []byte(changed), Address: "127.0.0.1"})
	}
	if _, err := receive(`"ssse3",`, `"sse9","ssse3",`); !problem.Is(err, problem.Conflict) || !strings.HasSuffix(problem.From(err).Reason, ": sse9") {
		t.Errorf("from a better host: %v", err)
	}
	_, err = receive(`"sse4.2",`, "", `"task":`, `"host":"another kernel","task":`)
	if record, _ := os.ReadFile(recordOf(to)); err != nil || !strings.Contains(string(record), ",-sse4.2") {
		t.Errorf("from a lesser host with another kernel: %v\n%s", err, record)
	}
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	dest.waitUntil("the guest's CPU", func() bool { return dest.reported(to).GetCpu() != nil })
	if got := dest.reported(to).GetCpu(); !proto.Equal(got, guest) {
		t.Errorf("the CPU changed from %v to %v", guest, got)
	}
}
