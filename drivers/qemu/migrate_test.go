package qemu_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

// offerTo prepares another host to receive a VM.
func (f *fixture) offerTo(dest *fixture, from, to *drivers.Task) []byte {
	f.Helper()
	desc, err := f.d.Describe(f.ctx(), from.ID)
	if err != nil {
		f.Fatalf("Describe: %v", err)
	}
	offer, err := dest.d.Receive(f.ctx(), to, &drivers.ReceiveRequest{Description: desc, Address: "127.0.0.1"})
	if err != nil {
		f.Fatalf("Receive: %v", err)
	}
	return offer
}

var tick = regexp.MustCompile(`tick (\d+)\r`)

// findTickGap describes any gap in the ticks that a guest printed on successive hosts.
func findTickGap(outputs ...string) error {
	next := 1
	for _, m := range tick.FindAllStringSubmatch(strings.Join(outputs, ""), -1) {
		if m[1] != fmt.Sprint(next) {
			return fmt.Errorf("got tick %s, want %d", m[1], next)
		}
		next++
	}
	return nil
}

// A VM with disks and hotplugged devices, vCPUs and memory keeps running on the source after
// aborted migrations. It then migrates, and keeps its identity when it reboots on the destination.
func TestMigrate(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	with := func(disks ...any) drivertest.Config {
		return qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "tick"), drivertest.Config{
			"disk": append([]any{block{"name": "data", "size": 16}}, disks...), "cpu": block{"max": 2}, "memory": block{"max": 512},
		})
	}
	from := f.task(with(block{"name": "old", "size": 16}))
	f.start(from)
	f.awaitConsole(from, "tick 2")
	config := with(block{"name": "more", "size": 16, "iops": 10000}, block{"name": "scsi", "size": 8, "bus": "scsi"})
	from, err := f.update(from, config, 2000, 224)
	if err != nil {
		t.Fatal(err)
	}
	to := dest.task(config)
	to.Resources, to.Grant = from.Resources, from.Grant

	// The destination's agent crashes and starts over. The source's agent crashes after Send.
	f.offerTo(dest, from, to)
	dest.restartAgent()
	offer := f.offerTo(dest, from, to)
	if err := f.d.Send(f.ctx(), from.ID, offer, func(drivers.MoveProgress) {}); err != nil {
		t.Fatalf("Send: %v", err)
	}
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	n := strings.Count(output(from), "tick")
	f.waitUntil("more ticks on the source", func() bool { return strings.Count(output(from), "tick") > n+1 })

	// A cancelled migration.
	ctx, cancel := context.WithCancel(f.ctx())
	err = f.d.Send(ctx, from.ID, f.offerTo(dest, from, to), func(p drivers.MoveProgress) {
		if p.Phase == "memory" {
			cancel()
		}
	})
	if err == nil {
		t.Fatal("Send succeeded with a cancelled context")
	}

	var last drivers.MoveProgress
	if err := f.d.Send(f.ctx(), from.ID, f.offerTo(dest, from, to), func(p drivers.MoveProgress) { last = p }); err != nil {
		t.Fatalf("Send: %v", err)
	}
	if last.Phase != "switching" || last.SentBytes < 32<<20 || last.StillSince.IsZero() {
		t.Errorf("at the end of the copy: %+v", last)
	}
	dest.restartAgent() // the VM survives an agent restart
	if _, err := dest.d.Start(f.ctx(), to); err != nil {
		t.Fatalf("Start: %v", err)
	}
	if err := f.d.Remove(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	dest.waitUntil("ticks on the destination", func() bool { return strings.Count(output(to), "tick") > 2 })
	if err := dest.d.Update(f.ctx(), to); err != nil {
		t.Errorf("Update on the destination: %v", err)
	}
	if err := findTickGap(output(from), output(to)); err != nil {
		t.Errorf("%v\n%s\n---\n%s", err, output(from), output(to))
	}
	dest.act(to, drivers.ActionReset)
	dest.awaitConsole(to, "boot 2 of /dev/vda")
}

// A VM that dirties memory faster than it is copied migrates by post-copy. It resumes on the
// source if the agent crashes before the migration is committed. If the remaining memory is lost,
// it is booted from its disks.
func TestPostCopy(t *testing.T) {
	suite.Full(t)
	if testing.Short() {
		t.Skip("copies memory many times; skipped with -short")
	}
	for _, rest := range []string{"stays", "follows", "is lost"} {
		t.Run(rest, func(t *testing.T) {
			f, dest := setUp(t), anotherHost(t)
			if !dest.hasPostCopyWithoutRoot() {
				dest.runVMsAs("root")
			}
			// Dirty pages cheaply, so that the guest outruns the copy even on a busy host.
			config := qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "head -c 8000000 /dev/zero | tr '\\0' x >/dev/shm/x",
				"while :; do dd if=/dev/shm/x of=/dev/shm/y bs=4k conv=notrunc 2>/dev/null; done & tick"), drivertest.Config{
				"migration": block{"bandwidth": 8, "max_downtime": "1ms", "post_copy": "2m"}, "disk": block{"name": "data", "size": 16},
			})
			// QEMU before 9.0 loses writes of migrating emulated guests unless they keep changing
			// their page tables.
			config["cmdline"] = fmt.Sprint("pti=on ", config["cmdline"])
			from, to := f.task(config), dest.task(config)
			h := f.start(from)
			f.awaitConsole(from, "tick 2")
			var last drivers.MoveProgress
			progress := func(p drivers.MoveProgress) {
				// A starved guest leaves few pages, which could all arrive before the source is killed.
				if last = p; rest == "is lost" && p.Phase == "switching" {
					f.monitor(from, "migrate-set-parameters", map[string]any{"max-postcopy-bandwidth": 4096}, nil)
				}
			}
			if err := f.d.Send(f.ctx(), from.ID, f.offerTo(dest, from, to), progress); err != nil {
				t.Fatalf("Send: %v", err)
			}
			if last.Phase != "switching" || last.SentBytes == last.TotalBytes {
				t.Fatalf("the migration did not use post-copy: %+v", last)
			}
			ticks := func(f *fixture, task *drivers.Task) {
				n := strings.Count(output(task), "tick")
				f.waitUntil("more ticks", func() bool { return strings.Count(output(task), "tick") > n+1 })
			}
			switch rest {
			case "stays":
				f.restartAgent()
				if err := f.d.Recover(f.ctx(), from, nil); err != nil {
					t.Fatal(err)
				}
				ticks(f, from)
			case "follows":
				if _, err := dest.d.Start(f.ctx(), to); err != nil {
					t.Fatalf("Start: %v", err)
				}
				f.restartAgent() // the next agent lets QEMU send the rest
				if err := f.d.Remove(f.ctx(), from, nil); err != nil {
					t.Fatal(err)
				}
				ticks(dest, to)
				dest.act(to, drivers.ActionSuspend) // no migration settings remain
			case "is lost":
				if err := syscall.Kill(h.PID, syscall.SIGKILL); err != nil {
					t.Fatal(err)
				}
				if _, err := dest.d.Start(f.ctx(), to); err != nil {
					t.Fatalf("Start: %v", err)
				}
				dest.awaitConsole(to, "boot 2 of /dev/vda")
				return
			}
			if err := findTickGap(output(from), output(to)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMigrateErrors(t *testing.T) {
	f := setUp(t)
	task := f.bootCounterTask()
	f.start(task)
	f.snapshot(task, drivers.SnapshotRequest{Name: "a"})
	if _, err := f.d.Describe(f.ctx(), task.ID); !problem.Is(err, problem.Conflict) {
		t.Errorf("with a snapshot: %v", err)
	}
	if err := f.d.DeleteSnapshot(f.ctx(), task.ID, "a"); err != nil {
		t.Fatal(err)
	}
	desc, err := f.d.Describe(f.ctx(), task.ID)
	if err != nil {
		t.Fatal(err)
	}
	other := f.task(qemutest.Machine(f.g)) // without the disks
	if _, err := f.d.Receive(f.ctx(), other, &drivers.ReceiveRequest{Description: desc, Address: "127.0.0.1"}); !problem.Is(err, problem.Conflict) {
		t.Errorf("a different VM: %v", err)
	}
	// Nothing listens on these ports.
	offer := []byte(`{"host":"127.0.0.1","memory":"1","disks":"1","key":"00112233"}`)
	if err := f.d.Send(f.ctx(), task.ID, offer, func(drivers.MoveProgress) {}); !problem.Is(err, problem.Unavailable) {
		t.Errorf("without a destination: %v", err)
	}
}

// A paused VM stays paused on the destination, and keeps its UEFI variables and TPM.
func TestMigratePaused(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	if _, err := exec.LookPath("swtpm"); err != nil {
		t.Skip("swtpm is not installed")
	}
	config := qemutest.With(qemutest.Machine(f.g, "tick"), drivertest.Config{"firmware": "uefi", "tpm": true})
	from, to := f.task(config), dest.task(config)
	for _, t := range []*drivers.Task{from, to} {
		t.Resources.MemoryMib, t.Grant.Cells[0].MemoryMib = 256, 512 // UEFI needs this much to boot a kernel
	}
	f.start(from)
	f.awaitConsole(from, "tick 2")
	f.act(from, drivers.ActionPause)
	kept := func(t *drivers.Task) (sums []string) {
		for _, file := range []string{machine.FirmwareVars, "tpm/tpm2-00.permall"} {
			b, err := os.ReadFile(filepath.Join(t.Dirs.Task, "machine", file))
			if err != nil {
				f.Error(err)
			}
			sums = append(sums, fmt.Sprintf("%s %x", file, sha256.Sum256(b)))
		}
		return sums
	}
	if err := f.d.Send(f.ctx(), from.ID, f.offerTo(dest, from, to), func(drivers.MoveProgress) {}); err != nil {
		t.Fatalf("Send: %v", err)
	}
	if _, err := dest.d.Start(f.ctx(), to); err != nil {
		t.Fatalf("Start: %v", err)
	}
	dest.condition(to, "paused")
	if here, dest := kept(from), kept(to); !slices.Equal(here, dest) {
		t.Errorf("auxiliary files were %v on the source, are %v on the destination", here, dest)
	}
	if err := f.d.Remove(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(output(to), "tick") {
		t.Errorf("the paused VM has run: %s", output(to))
	}
	dest.act(to, drivers.ActionResume)
	dest.awaitConsole(to, "tick")
	if err := findTickGap(output(from), output(to)); err != nil {
		t.Error(err)
	}
}
