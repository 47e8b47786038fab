package qemu_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (f *fixture) idleVM() drivertest.Config {
	return qemutest.Program(f.g, guest.Program{AwaitButton: true})
}

// migrateTo completes a migration and returns the command line of the new QEMU.
func (f *fixture) migrateTo(dest *fixture, from, to *drivers.Task, offer []byte) string {
	f.Helper()
	if err := f.d.Send(f.ctx(), from.ID, offer, func(drivers.MoveProgress) {}); err != nil {
		f.Fatalf("Send: %v", err)
	}
	h, err := dest.d.Start(f.ctx(), to)
	if err != nil {
		f.Fatalf("Start: %v", err)
	}
	return commandLine(h)
}

func commandLine(h *drivers.Handle) string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", h.PID))
	return string(b)
}

// TCG has no AVX-512.
func TestMissingCPUFeatures(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	config := qemutest.With(f.idleVM(), drivertest.Config{"cpu": block{"model": "Icelake-Server"}})
	from, to := f.task(config), dest.task(config)
	f.start(from)
	ctx, cancel := context.WithCancel(f.ctx())
	defer cancel()
	var events string
	_ = f.d.Observe(ctx, from.ID, func(c drivers.Condition) { events += c.Event; cancel() })
	if !strings.Contains(events, "lacks features of CPU model Icelake-Server") || !strings.Contains(events, "avx512f") {
		t.Errorf("events = %q", events)
	}

	desc, err := f.d.Describe(f.ctx(), from.ID)
	if err != nil {
		t.Fatal(err)
	}
	betterSource := strings.Replace(string(desc), `"avx512f",`, "", 1)
	_, err = dest.d.Receive(f.ctx(), to, &drivers.ReceiveRequest{Description: []byte(betterSource), Address: "127.0.0.1"})
	if !problem.Is(err, problem.Conflict) || !strings.HasSuffix(problem.From(err).Reason, ": avx512f") || countQEMUs(to) != 0 {
		t.Errorf("Receive from a host with avx512f = %v", err)
	}
	if line := f.migrateTo(dest, from, to, f.offerTo(dest, from, to)); !strings.Contains(line, ",-avx512f") {
		t.Errorf("the target does not hide the features that the source lacked: %q", line)
	}
}

func TestMigrationPorts(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	var busy net.Listener
	first := 24000
	for ; first < 25000; first += 10 {
		var err error
		if busy, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", first)); err == nil {
			break
		}
	}
	if busy == nil {
		t.Fatal("no free port")
	}
	defer busy.Close()
	from, to := f.task(f.idleVM()), dest.task(f.idleVM())
	f.start(from)
	desc, err := f.d.Describe(f.ctx(), from.ID)
	if err != nil {
		t.Fatal(err)
	}
	receive := func(last int) ([]byte, error) {
		dest.d.Close()
		cfg := qemutest.Config(f.g, parent, dest.images)
		cfg.MigrationPorts = qemu.PortRange{Min: first, Max: last}
		dest.d = qemu.New(cfg)
		return dest.d.Receive(f.ctx(), to, &drivers.ReceiveRequest{Description: desc, Address: "127.0.0.1"})
	}
	if _, err := receive(first + 1); err == nil || !strings.Contains(err.Error(), "all migration ports") {
		t.Errorf("Receive with one free port = %v", err)
	}
	offer, err := receive(first + 9)
	var ports struct {
		Disks, Memory int `json:",string"`
	}
	if err := errors.Join(err, json.Unmarshal(offer, &ports)); err != nil {
		t.Fatal(err)
	}
	if ports.Disks <= first || ports.Memory <= first || max(ports.Disks, ports.Memory) > first+9 {
		t.Errorf("ports %+v are outside %d-%d", ports, first+1, first+9)
	}
	f.migrateTo(dest, from, to, offer)
}

// uefiOnlyDisk returns a disk with an EFI system partition and no BIOS boot code.
func uefiOnlyDisk() []byte {
	disk := make([]byte, 1<<20)
	copy(disk[510:], "\x55\xaaEFI PART")
	disk[512+72], disk[512+84] = 2, 128 // the sector and entry size of the partition table
	copy(disk[1024:], "\x28\x73\x2a\xc1\x1f\xf8\xd2\x11\xba\x4b\x00\xa0\xc9\x3e\xc9\x3b")
	return disk
}

// The agent soon repeats a probe that returns an error, but not one that reports an unhealthy driver.
func TestSlowQEMUImgIsNotReportedAsMissing(t *testing.T) {
	f, dir := anotherHost(t), t.TempDir()
	_, err := f.d.Probe(f.ctx()) // caches everything but qemu-img
	f.must(err)
	f.must(os.WriteFile(filepath.Join(dir, "qemu-img"), []byte("#!/bin/sh\nexec sleep 60\n"), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	ctx, cancel := contextFor(300 * time.Millisecond)
	defer cancel()
	if info, err := f.d.Probe(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Probe returned %v, %v, want a timeout", info, err)
	}
}

func TestFirmwareFromImage(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	if info, err := f.d.Probe(f.ctx()); err != nil || !strings.Contains(info.GetAttributes()["firmware.amd64"], "uefi") {
		t.Skip("needs UEFI firmware (on Debian: ovmf)")
	}
	config := drivertest.Config{"image": "./vm.ova", "accel": "tcg", "arch": "amd64"}
	auto, bios := f.task(config), f.task(qemutest.With(config, drivertest.Config{"firmware": "bios"}))
	for task, want := range map[*drivers.Task]bool{auto: true, bios: false} {
		if err := os.WriteFile(task.Dirs.Task+"/gpt", uefiOnlyDisk(), 0o600); err != nil {
			t.Fatal(err)
		}
		pack := exec.CommandContext(t.Context(), "sh", "-ec", "cat >vm.ovf; qemu-img convert -f raw -O vmdk gpt d; gzip d; tar cf vm.ova vm.ovf d.gz")
		pack.Dir, pack.Stdin = task.Dirs.Task, strings.NewReader(`<Envelope><References><File id="f" href="d.gz" compression="gzip"/></References>
			<DiskSection><Disk fileRef="f"/></DiskSection></Envelope>`)
		if out, err := pack.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if uefi := strings.Contains(commandLine(f.start(task)), "pflash0"); uefi != want {
			t.Errorf("UEFI = %t with %v", uefi, task.Config.AsMap())
		}
		if err := f.d.Control(f.ctx(), task.ID, drivers.ActionPause); err != nil {
			t.Fatal(err)
		}
	}
	// The target never sees the image.
	to := dest.task(config)
	f.migrateTo(dest, auto, to, f.offerTo(dest, auto, to))
	if err := dest.d.Remove(f.ctx(), to, nil); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(commandLine(dest.start(to)), "pflash0") {
		t.Error("the VM boots without UEFI after a migration")
	}
}

func TestShutDownGuests(t *testing.T) {
	f := setUp(t)
	config := qemutest.Program(f.g, guest.Program{AwaitButton: true, Output: 3})
	running, paused, hung := f.task(config), f.task(config), f.task(qemutest.Program(f.g, guest.Program{Delay: time.Hour}))
	for _, task := range []*drivers.Task{running, paused, hung} {
		f.start(task)
	}
	if err := f.d.Control(f.ctx(), paused.ID, drivers.ActionPause); err != nil {
		t.Fatal(err)
	}
	f.restartAgent()
	if n, err := qemu.ShutDownGuests(f.ctx(), []string{running.Dirs.State, paused.Dirs.State, t.TempDir()}, testTimeout); n != 2 || err != nil {
		t.Errorf("ShutDownGuests = %d, %v", n, err)
	}
	if n, err := qemu.ShutDownGuests(f.ctx(), []string{hung.Dirs.State}, time.Millisecond); n != 0 || !strings.Contains(fmt.Sprint(err), "did not shut down") {
		t.Errorf("ShutDownGuests of a hung guest = %d, %v", n, err)
	}
	for task, want := range map[*drivers.Task]string{running: "xxx", paused: "xxx", hung: ""} {
		if got, err := os.ReadFile(filepath.Join(task.Dirs.State, "console.log")); err != nil || string(got) != want {
			t.Errorf("console = %q, %v; want %q", got, err, want)
		}
		if err := f.d.Recover(f.ctx(), task, nil); err != nil {
			t.Fatal(err)
		}
		if f.wait(task).OK() {
			t.Error("an interrupted VM counts as complete")
		}
	}
}

// Each write touches another qcow2 L2 table, 32 MiB of them per disk.
func TestLargeDisksStayWithinReservation(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	f.limitToReservation()
	write := "for d in a b c; do for i in $(seq 0 511); do " +
		"dd if=/dev/urandom of=/dev/vd$d bs=4k count=1 seek=$((i*131072)) oflag=direct 2>/dev/null || panic; done; echo wrote $d; done"
	var disks []any
	for _, name := range []string{"a", "b", "c"} {
		disks = append(disks, block{"name": name, "size": 256 << 10})
	}
	task := f.task(qemutest.With(qemutest.Machine(f.g, "hog 150", write, "poweroff -f"), drivertest.Config{"disk": disks, "accel": "auto"}))
	task.Resources.MemoryMib = 256
	task.Grant.Cells[0].MemoryMib = (&berthv1.Task{Driver: "qemu", Config: task.Config, Resources: task.Resources}).ReservedMemoryMiB()
	f.start(task)
	if exit := f.wait(task); !exit.OK() || !strings.Contains(output(task), "wrote c") {
		t.Errorf("exit = %+v\n%s", exit, output(task))
	}
}

// The base image inherits the overlay's cache mode, and QEMU checks the descriptors of both.
func TestHotplugLinkedDisk(t *testing.T) {
	f := setUp(t)
	config := f.idleVM()
	task := f.task(config)
	f.start(task)
	config["disk"] = []any{block{"name": "direct", "image": config["image"]}, block{"name": "cached", "image": config["image"], "cache": "writeback"}}
	if _, err := f.update(task, config, 1000, 96); err != nil {
		t.Error(err)
	}
}
