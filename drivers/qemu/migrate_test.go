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
	"github.com/berthd/berth/internal/suite"
	"github.com/berthd/berth/problem"
)

// offerTo prepares another host to receive a VM.
func (f *fixture) offerTo(there *fixture, from, to *drivers.Task) []byte {
	f.Helper()
	about, err := f.d.Describe(f.ctx(), from.ID)
	if err != nil {
		f.Fatalf("Describe: %v", err)
	}
	offer, err := there.d.Receive(f.ctx(), to, &drivers.ReceiveRequest{Description: about, Address: "127.0.0.1"})
	if err != nil {
		f.Fatalf("Receive: %v", err)
	}
	return offer
}

var tick = regexp.MustCompile(`tick (\d+)\r`)

// gapless describes any gap in the ticks that a guest printed on successive hosts.
func gapless(outputs ...string) error {
	next := 1
	for _, m := range tick.FindAllStringSubmatch(strings.Join(outputs, ""), -1) {
		if m[1] != fmt.Sprint(next) {
			return fmt.Errorf("tick %s came where %d was due", m[1], next)
		}
		next++
	}
	return nil
}

// A VM with disks and hotplugged devices, vCPUs and memory keeps running on the source after
// aborted migrations. It then migrates, and keeps its identity when it reboots on the destination.
func TestMigrate(t *testing.T) {
	suite.Full(t)
	f, there := setUp(t), another(t)
	with := func(disks ...any) drivertest.Config {
		return qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "tick"), drivertest.Config{
			"disk": append([]any{block{"name": "data", "size": 16}}, disks...), "cpu": block{"max": 2}, "memory": block{"max": 512},
		})
	}
	from := f.task(with(block{"name": "old", "size": 16}))
	f.start(from)
	f.shows(from, "tick 2")
	config := with(block{"name": "more", "size": 16, "iops": 10000}, block{"name": "scsi", "size": 8, "bus": "scsi"})
	from, err := f.changed(from, config, 2000, 224)
	if err != nil {
		t.Fatal(err)
	}
	to := there.task(config)
	to.Resources, to.Grant = from.Resources, from.Grant

	// The destination's agent crashes and starts over. The source's agent crashes after Send.
	f.offerTo(there, from, to)
	there.restartAgent()
	offer := f.offerTo(there, from, to)
	if err := f.d.Send(f.ctx(), from.ID, offer, func(drivers.MoveProgress) {}); err != nil {
		t.Fatalf("Send: %v", err)
	}
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	n := strings.Count(output(from), "tick")
	f.until("more ticks here", func() bool { return strings.Count(output(from), "tick") > n+1 })

	// A cancelled migration.
	ctx, cancel := context.WithCancel(f.ctx())
	err = f.d.Send(ctx, from.ID, f.offerTo(there, from, to), func(p drivers.MoveProgress) {
		if p.Phase == "memory" {
			cancel()
		}
	})
	if err == nil {
		t.Fatal("Send went on without its context")
	}

	var last drivers.MoveProgress
	if err := f.d.Send(f.ctx(), from.ID, f.offerTo(there, from, to), func(p drivers.MoveProgress) { last = p }); err != nil {
		t.Fatalf("Send: %v", err)
	}
	if last.Phase != "switching" || last.SentBytes < 32<<20 || last.StillSince.IsZero() {
		t.Errorf("at the end of the copy: %+v", last)
	}
	there.restartAgent() // the VM survives an agent restart
	if _, err := there.d.Start(f.ctx(), to); err != nil {
		t.Fatalf("Start: %v", err)
	}
	if err := f.d.Remove(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	there.until("ticks there", func() bool { return strings.Count(output(to), "tick") > 2 })
	if err := there.d.Update(f.ctx(), to); err != nil {
		t.Errorf("Update there: %v", err)
	}
	if err := gapless(output(from), output(to)); err != nil {
		t.Errorf("%v\n%s\n---\n%s", err, output(from), output(to))
	}
	there.act(to, drivers.ActionReset)
	there.shows(to, "boot 2 of /dev/vda")
}

// A VM that dirties memory faster than it is copied migrates by post-copy. It resumes on the
// source if the agent crashes before the migration is committed. If the remaining memory is lost,
// it is booted from its disks.
func TestPostCopy(t *testing.T) {
	suite.Full(t)
	if testing.Short() {
		t.Skip("memory is copied many times over: not with -short")
	}
	for _, rest := range []string{"stays", "follows", "is lost"} {
		t.Run(rest, func(t *testing.T) {
			f, there := setUp(t), another(t)
			// Dirty pages cheaply, so that the guest outruns the copy even on a busy host.
			config := qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "head -c 8000000 /dev/zero | tr '\\0' x >/dev/shm/x",
				"while :; do dd if=/dev/shm/x of=/dev/shm/y bs=4k conv=notrunc 2>/dev/null; done & tick"), drivertest.Config{
				"migration": block{"bandwidth": 8, "max_downtime": "1ms", "post_copy": "2m"}, "disk": block{"name": "data", "size": 16},
			})
			// QEMU before 9.0 loses writes of migrating emulated guests unless they keep changing
			// their page tables.
			config["cmdline"] = fmt.Sprint("pti=on ", config["cmdline"])
			from, to := f.task(config), there.task(config)
			h := f.start(from)
			f.shows(from, "tick 2")
			var last drivers.MoveProgress
			if err := f.d.Send(f.ctx(), from.ID, f.offerTo(there, from, to), func(p drivers.MoveProgress) { last = p }); err != nil {
				t.Fatalf("Send: %v", err)
			}
			if last.Phase != "switching" || last.SentBytes == last.TotalBytes {
				t.Fatalf("all was copied before: %+v", last)
			}
			ticks := func(f *fixture, task *drivers.Task) {
				n := strings.Count(output(task), "tick")
				f.until("more ticks", func() bool { return strings.Count(output(task), "tick") > n+1 })
			}
			switch rest {
			case "stays":
				f.restartAgent()
				if err := f.d.Recover(f.ctx(), from, nil); err != nil {
					t.Fatal(err)
				}
				ticks(f, from)
			case "follows":
				if _, err := there.d.Start(f.ctx(), to); err != nil {
					t.Fatalf("Start: %v", err)
				}
				f.restartAgent() // the next agent lets QEMU send the rest
				if err := f.d.Remove(f.ctx(), from, nil); err != nil {
					t.Fatal(err)
				}
				ticks(there, to)
				there.act(to, drivers.ActionSuspend) // no migration settings remain
			case "is lost":
				if err := syscall.Kill(h.PID, syscall.SIGKILL); err != nil {
					t.Fatal(err)
				}
				if _, err := there.d.Start(f.ctx(), to); err != nil {
					t.Fatalf("Start: %v", err)
				}
				there.shows(to, "boot 2 of /dev/vda")
				return
			}
			if err := gapless(output(from), output(to)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMigrateRefusals(t *testing.T) {
	f := setUp(t)
	task := f.counts()
	f.start(task)
	f.snapshot(task, drivers.SnapshotRequest{Name: "a"})
	if _, err := f.d.Describe(f.ctx(), task.ID); !problem.Is(err, problem.Conflict) {
		t.Errorf("with a snapshot: %v", err)
	}
	if err := f.d.DeleteSnapshot(f.ctx(), task.ID, "a"); err != nil {
		t.Fatal(err)
	}
	about, err := f.d.Describe(f.ctx(), task.ID)
	if err != nil {
		t.Fatal(err)
	}
	other := f.task(qemutest.Machine(f.g)) // without the disks
	if _, err := f.d.Receive(f.ctx(), other, &drivers.ReceiveRequest{Description: about, Address: "127.0.0.1"}); !problem.Is(err, problem.Conflict) {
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
	f, there := setUp(t), another(t)
	more := drivertest.Config{"firmware": "uefi"}
	if _, err := exec.LookPath("swtpm"); err == nil {
		more["tpm"] = true
	}
	config := qemutest.With(qemutest.Machine(f.g, "tick"), more)
	from, to := f.task(config), there.task(config)
	for _, t := range []*drivers.Task{from, to} {
		t.Resources.MemoryMib, t.Grant.Cells[0].MemoryMib = 256, 512 // UEFI needs this much to boot a kernel
	}
	f.start(from)
	f.shows(from, "tick 2")
	f.act(from, drivers.ActionPause)
	kept := func(t *drivers.Task) (sums []string) {
		for _, file := range []string{machine.FirmwareVars, "tpm/tpm2-00.permall"} {
			b, err := os.ReadFile(filepath.Join(t.Dirs.Task, "machine", file))
			if err != nil && more["tpm"] != nil {
				f.Error(err)
			}
			sums = append(sums, fmt.Sprintf("%s %x", file, sha256.Sum256(b)))
		}
		return sums
	}
	if err := f.d.Send(f.ctx(), from.ID, f.offerTo(there, from, to), func(drivers.MoveProgress) {}); err != nil {
		t.Fatalf("Send: %v", err)
	}
	if _, err := there.d.Start(f.ctx(), to); err != nil {
		t.Fatalf("Start: %v", err)
	}
	there.condition(to, "paused")
	if here, there := kept(from), kept(to); !slices.Equal(here, there) {
		t.Errorf("beside its disks it had %v, and has %v", here, there)
	}
	if err := f.d.Remove(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(output(to), "tick") {
		t.Errorf("it has run: %s", output(to))
	}
	there.act(to, drivers.ActionResume)
	there.shows(to, "tick")
	if err := gapless(output(from), output(to)); err != nil {
		t.Error(err)
	}
}
