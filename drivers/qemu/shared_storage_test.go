package qemu_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/storage"
	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/testkit/suite"
)

// sharedStorage creates shared storage. Its term allows for a busy host delaying a guard by
// seconds.
func sharedStorage(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, storage.MarkFile), []byte(`{"name": "fast", "lease": "9s"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// sharedTask returns a task with disks on the storage. All such tasks are the same instance.
func (f *fixture) sharedTask(dir, node string, config drivertest.Config) *drivers.Task {
	t := f.task(qemutest.With(config, drivertest.Config{"storage": "fast"}))
	t.Dirs.Storage, t.Dirs.Place = map[string]string{"fast": dir}, persist.Place("default", "db", "db", 0, "vm")
	t.Env = map[string]string{"BERTH_NODE_NAME": node}
	return t
}

// Another host gets a lost host's disk once the lease has expired, but not while only the agent is
// down.
func TestSharedHostLost(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	dir := sharedStorage(t)
	config := qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "tick"), drivertest.Config{"disk": []any{map[string]any{"name": "data", "size": 16}}})
	lost, next := f.sharedTask(dir, "n1", config), dest.sharedTask(dir, "n2", config)
	h := f.start(lost)
	f.awaitConsole(lost, "tick 2")
	f.restartAgent() // the agent is down, and the VM keeps running
	ctx, cancel := contextFor(12e9)
	defer cancel()
	report := ""
	if err := dest.d.Prepare(ctx, next, func(text string) { report = text }); err == nil {
		t.Fatal("another host took the disk of a running VM")
	}
	if !strings.Contains(report, "waiting for the lease of node n1") || !strings.Contains(report, "which is still renewing it") {
		t.Errorf("messages: %q", report)
	}
	// Simulate the host's loss by killing the guard, QEMU's parent.
	stat, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(h.PID), "stat"))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	guard, err := strconv.Atoi(strings.Fields(rest)[1])
	if err != nil || guard <= 1 {
		t.Fatalf("QEMU has no guard: %q, %v", stat, err)
	}
	if err := syscall.Kill(guard, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	text := []string{}
	if err := dest.d.Prepare(dest.ctx(), next, func(w string) { text = append(text, w) }); err != nil {
		t.Fatal(err)
	}
	if all := strings.Join(text, "\n"); !strings.Contains(all, "expires in") || !strings.Contains(all, "has expired") {
		t.Errorf("messages: %q", all)
	}
	if n := countQEMUs(lost); n != 0 {
		t.Errorf("%d processes are left of a VM whose guard was killed", n)
	}
	dest.start(next)
	dest.awaitConsole(next, "boot 2 of")
}

// Migrating a VM on shared storage copies only its memory.
func TestSharedMigrate(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	dir := sharedStorage(t)
	config := qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "tick"), drivertest.Config{"disk": []any{
		map[string]any{"name": "data", "size": 16}, map[string]any{"name": "scratch", "size": 16, "storage": "local"},
	}})
	from, to := f.sharedTask(dir, "n1", config), dest.sharedTask(dir, "n2", config)
	f.start(from)
	f.awaitConsole(from, "tick 2")
	// An aborted migration, then a successful one.
	if err := f.d.Send(f.ctx(), from.ID, f.offerTo(dest, from, to), func(drivers.MoveProgress) {}); err != nil {
		t.Fatal(err)
	}
	if err := f.d.Recover(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	n := strings.Count(output(from), "tick")
	f.waitUntil("more ticks on the source", func() bool { return strings.Count(output(from), "tick") > n+1 })
	disks := uint64(0)
	err := f.d.Send(f.ctx(), from.ID, f.offerTo(dest, from, to), func(p drivers.MoveProgress) {
		if p.Phase == "disks" {
			disks = p.TotalBytes
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if disks != 16<<20 {
		t.Errorf("%d bytes of disks were copied, want only the local disk", disks)
	}
	if _, err := dest.d.Start(f.ctx(), to); err != nil {
		t.Fatal(err)
	}
	if err := f.d.Remove(f.ctx(), from, nil); err != nil {
		t.Fatal(err)
	}
	dest.waitUntil("ticks on the destination", func() bool { return strings.Count(output(to), "tick") > 2 })
	if err := findTickGap(output(from), output(to)); err != nil {
		t.Errorf("%v\n%s\n---\n%s", err, output(from), output(to))
	}
	dest.act(to, drivers.ActionReset)
	dest.awaitConsole(to, "boot 2 of /dev/vda")
}

// A VM is paused while its storage is unavailable, reports why, and then resumes.
func TestSharedStorageOutage(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	dir := sharedStorage(t)
	task := f.sharedTask(dir, "n1", qemutest.With(qemutest.Machine(f.g, "tick"), drivertest.Config{"disk": []any{map[string]any{"name": "data", "size": 16}}}))
	f.start(task)
	f.awaitConsole(task, "tick 2")
	if err := os.Rename(filepath.Join(dir, "default"), filepath.Join(dir, "away")); err != nil {
		t.Fatal(err)
	}
	f.condition(task, "failing")
	if err := os.Rename(filepath.Join(dir, "away"), filepath.Join(dir, "default")); err != nil {
		t.Fatal(err)
	}
	f.condition(task, "running")
	n := strings.Count(output(task), "tick")
	f.waitUntil("more ticks", func() bool { return strings.Count(output(task), "tick") > n+1 })
}
