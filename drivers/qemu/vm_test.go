package qemu_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/lib/freeport"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// testTimeout is the timeout for every expected event. It is not a performance requirement.
const testTimeout = 3 * time.Minute

// fixture holds a driver and the guest for its tasks.
type fixture struct {
	testing.TB
	g      *guest.Guest
	images string
	d      *qemu.Driver
}

// setUp creates a fixture. Tests run in parallel, because a booting guest uses only one core.
func setUp(t testing.TB) *fixture {
	if t, ok := t.(*testing.T); ok {
		t.Parallel()
	}
	return anotherHost(t)
}

// anotherHost returns a second host for the same test.
func anotherHost(t testing.TB) *fixture {
	f := &fixture{TB: t, g: qemutest.Need(t), images: t.TempDir()}
	f.restartAgent()
	t.Cleanup(func() { f.d.Close() })
	return f
}

// restartAgent simulates an agent crash and restart.
func (f *fixture) restartAgent() {
	if f.d != nil {
		f.d.Close()
	}
	cfg := qemutest.Config(f.g, parent, f.images)
	cfg.Log = slog.New(slog.NewTextHandler(f.Output(), nil))
	f.d = qemu.New(cfg)
}

func contextFor(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

func (f *fixture) ctx() context.Context {
	ctx, cancel := contextFor(testTimeout)
	f.Cleanup(cancel)
	return ctx
}

func (f *fixture) task(c drivertest.Config) *drivers.Task {
	f.Helper()
	block, err := structpb.NewStruct(c)
	if err != nil {
		f.Fatal(err)
	}
	dir := f.TempDir()
	t := &drivers.Task{
		ID: filepath.Base(filepath.Dir(dir)) + filepath.Base(dir) + "/vm", AllocID: "alloc", Name: "vm", Config: block,
		Resources: &berthv1.Resources{CpuMilli: 1000, MemoryMib: 96},
		Grant:     &berthv1.TaskGrant{Task: "vm", Cells: []*berthv1.CellGrant{{CpuMilli: 1000, MemoryMib: 352}}},
		Dirs: drivers.Dirs{
			Alloc: dir, Shared: dir + "/shared", Task: dir + "/task", Secrets: dir + "/secrets", Logs: dir + "/logs", State: dir + "/state",
		},
		Logs: drivers.LogPolicy{MaxFiles: 3, MaxFileBytes: 1 << 20}, KillTimeout: 5 * time.Second,
		Platform: &berthv1.VMPlatform{HardwareVersion: berthv1.NewestHardware},
	}
	for _, d := range []string{t.Dirs.Shared, t.Dirs.Task, t.Dirs.Secrets, t.Dirs.Logs, t.Dirs.State} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			f.Fatal(err)
		}
	}
	f.Cleanup(func() {
		if err := f.d.Remove(f.ctx(), t, nil); err != nil {
			f.Errorf("Remove: %v", err)
		}
		if left, _ := os.ReadDir(t.Dirs.State); len(left) > 0 {
			f.Errorf("left in the state directory: %v", left)
		}
		if n := countQEMUs(t); n > 0 {
			f.Errorf("%d processes are left", n)
		}
	})
	return t
}

// countQEMUs counts a task's QEMU processes.
func countQEMUs(t *drivers.Task) (n int) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		if cwd, err := os.Readlink(link); err == nil && cwd == t.Dirs.State {
			n++
		}
	}
	return n
}

func (f *fixture) start(t *drivers.Task) *drivers.Handle {
	f.Helper()
	if err := f.d.Prepare(f.ctx(), t, func(text string) { f.Log(text) }); err != nil {
		f.Fatalf("Prepare: %v", err)
	}
	h, err := f.d.Start(f.ctx(), t)
	if err != nil {
		f.Fatalf("Start: %v", err)
	}
	return h
}

func (f *fixture) wait(t *drivers.Task) *drivers.Exit {
	f.Helper()
	exit, err := f.d.Wait(f.ctx(), t.ID)
	if err != nil {
		f.Fatalf("Wait: %v\n%s", err, output(t))
	}
	return exit
}

func output(t *drivers.Task) string {
	names, _ := filepath.Glob(filepath.Join(t.Dirs.Logs, t.Name+".stdout.*"))
	var all strings.Builder
	for _, n := range names {
		b, _ := os.ReadFile(n)
		all.Write(b)
	}
	return all.String()
}

func (f *fixture) waitUntil(what string, cond func() bool) {
	f.Helper()
	for deadline := time.Now().Add(testTimeout); !cond(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.Fatalf("timed out waiting for %s", what)
		}
	}
}

func (f *fixture) awaitConsole(t *drivers.Task, text string) {
	f.Helper()
	defer func() {
		if f.Failed() {
			all := output(t)
			f.Logf("end of the console output:\n%s", all[max(0, len(all)-4000):])
		}
	}()
	f.waitUntil(text+" on the console", func() bool { return strings.Contains(output(t), text) })
}

// A guest that powers off exits successfully, even while the agent is down.
func TestPoweroff(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	for _, away := range []bool{false, true} {
		task := f.task(qemutest.Machine(f.g, "sleep 2; poweroff -f"))
		h := f.start(task)
		if away {
			f.restartAgent()
			f.waitUntil("the guest to exit", func() bool {
				b, _ := os.ReadFile(filepath.Join(task.Dirs.State, "console.log"))
				return strings.Contains(string(b), guest.Greeting)
			})
			time.Sleep(5 * time.Second) // the outcome is the same whether or not it has exited
			if err := f.d.Recover(f.ctx(), task, h); err != nil {
				t.Fatal(err)
			}
		}
		if exit := f.wait(task); !exit.OK() {
			t.Errorf("exited with %+v, want code 0", exit)
		}
		if !strings.Contains(output(task), guest.Greeting) {
			t.Errorf("the output is not complete: %q", output(task))
		}
		f.restartAgent()
		again, err := f.d.Start(f.ctx(), task)
		if err != nil || again.PID != h.PID {
			t.Errorf("Start of an exited task = %+v, %v", again, err)
		}
		if exit := f.wait(task); !exit.OK() {
			t.Errorf("exited with %+v, want code 0", exit)
		}
	}
}

func TestPanic(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.Machine(f.g, "sleep 1", "panic"))
	f.start(task)
	if exit := f.wait(task); exit.OK() || !strings.Contains(exit.Err, "panicked") {
		t.Errorf("exited with %+v, want a panic", exit)
	}
	task = f.task(qemutest.With(qemutest.Machine(f.g, "sleep 1", "panic"), drivertest.Config{"on_panic": "pause"}))
	h := f.start(task)
	f.condition(task, "panicked")
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), task, h); err != nil {
		t.Fatal(err)
	}
	f.condition(task, "panicked")
	// A reset recovers the VM.
	before := strings.Count(output(task), guest.Greeting)
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionResume); err != nil {
		t.Fatal(err)
	}
	f.waitUntil("the next boot", func() bool { return strings.Count(output(task), guest.Greeting) > before })
}

// armWatchdog arms the guest's watchdog for 2 s. Debian's cloud kernel has no driver for it.
const armWatchdog = `for d in /sys/bus/pci/devices/*; do ! grep -q 0x25ab $d/device || W=$d/config; done; ` +
	`printf '\004\000' | dd of=$W bs=2 seek=48 conv=notrunc; printf '\002' | dd of=$W bs=1 seek=104 conv=notrunc`

func TestWatchdog(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.With(qemutest.Machine(f.g, armWatchdog), drivertest.Config{"watchdog": "pause"}))
	f.start(task)
	f.condition(task, "paused")
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionResume); err != nil {
		t.Fatal(err)
	}
	f.condition(task, "running")
}

// condition waits until a task's condition has the state.
func (f *fixture) condition(t *drivers.Task, state string) {
	f.Helper()
	ctx, cancel := context.WithTimeout(f.ctx(), testTimeout)
	defer cancel()
	last := ""
	_ = f.d.Observe(ctx, t.ID, func(c drivers.Condition) {
		if last = c.State; last == state {
			cancel()
		}
	})
	if last != state {
		f.Fatalf("the VM is %s, want %s", last, state)
	}
}

func TestExitDuringAction(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	for _, action := range []drivers.Action{drivers.ActionPowerdown, drivers.ActionPause, drivers.ActionResume, drivers.ActionSuspend} {
		task := f.task(qemutest.Machine(f.g))
		h := f.start(task)
		f.act(task, drivers.ActionReset) // the monitor is connected
		f.must(syscall.Kill(h.PID, syscall.SIGSTOP))
		time.AfterFunc(time.Second, func() { _ = syscall.Kill(h.PID, syscall.SIGKILL) })
		if err := f.d.Control(f.ctx(), task.ID, action); !problem.Is(err, problem.NotFound) {
			t.Errorf("%s: %v, want that the task has exited", action, err)
		}
	}
}

// A QEMU crash fails the task, and the error includes QEMU's last output.
func TestQEMUKilled(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	for _, away := range []bool{false, true} {
		task := f.task(qemutest.Machine(f.g))
		h := f.start(task)
		if away {
			f.restartAgent()
		}
		if err := syscall.Kill(h.PID, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if away {
			if err := f.d.Recover(f.ctx(), task, h); err != nil {
				t.Fatal(err)
			}
		}
		if exit := f.wait(task); exit.OK() || exit.OOMKilled || !strings.Contains(exit.Err, "QEMU exited unexpectedly") {
			t.Errorf("exited with %+v", exit)
		} else {
			t.Log(exit.Err)
		}
	}
}

// limitToReservation makes the driver kill a VM that exceeds its grant.
func (f *fixture) limitToReservation() {
	f.d.Close()
	cfg := qemutest.Config(f.g, parent, f.images)
	cfg.MemoryHeadroomMiB = 1
	f.d = qemu.New(cfg)
}

// A VM that needs more than its reservation survives with the default limit, also during a copy and a migration.
func TestExceedingTheReservationIsNotFatal(t *testing.T) {
	suite.Full(t)
	f, dest := setUp(t), anotherHost(t)
	config := qemutest.With(qemutest.Machine(f.g, "hog 20", "boots /dev/vda", "tick"), drivertest.Config{"disk": []any{block{"name": "data", "size": 16}}})
	from, to := f.task(config), dest.task(config)
	from.Grant.Cells[0].MemoryMib, to.Grant.Cells[0].MemoryMib = 96, 96 // nothing for QEMU itself
	f.start(from)
	f.awaitConsole(from, "tick 1")
	_, err := f.d.Copy(f.ctx(), from.ID, &drivers.CopyRequest{Dir: t.TempDir()}, nil)
	f.must(err)
	if stats, err := f.d.Stats(f.ctx(), from.ID); err != nil || stats.MemoryBytes <= 96<<20 {
		t.Errorf("the VM stays within its reservation, so the test proves nothing: %+v, %v", stats, err)
	}
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	dest.awaitConsole(to, "tick")
}

func TestOutOfMemory(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	f.limitToReservation()
	task := f.task(qemutest.Machine(f.g, "hog 80"))
	task.Grant.Cells[0].MemoryMib = 120 // less than QEMU and its guest need
	if _, err := f.d.Start(f.ctx(), task); err != nil {
		t.Skipf("QEMU does not start with so little memory: %v", err)
	}
	if exit := f.wait(task); !exit.OOMKilled {
		t.Errorf("exited with %+v, want OOMKilled\n%s", exit, output(task))
	}
}

// A suspended VM uses no resources, and resumes where it stopped.
func TestSuspendAndResume(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.Machine(f.g, "tick"))
	h := f.start(task)
	f.awaitConsole(task, "tick 2")
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionSuspend); err != nil {
		t.Fatal(err)
	}
	host, err := cgroup.Probe(parent)
	if err != nil {
		t.Fatal(err)
	}
	if n := countQEMUs(task); n > 0 || host.Group(task.ID).Exists() {
		t.Errorf("a suspended VM has %d processes", n)
	}
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), task, h); err != nil {
		t.Fatal(err)
	}
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionResume); err != nil {
		t.Fatal(err)
	}
	last := strings.Count(output(task), "tick ")
	f.awaitConsole(task, fmt.Sprintf("tick %d", last+2))
	if strings.Count(output(task), guest.Greeting) != 1 {
		t.Error("the VM was rebooted")
	}
	if countQEMUs(task) != 1 {
		t.Errorf("%d QEMU processes are running", countQEMUs(task))
	}
}

// If the agent and QEMU die during a resume, the VM stays suspended and the next agent can resume
// it.
func TestCrashWhileResuming(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.Machine(f.g))
	h := f.start(task)
	f.act(task, drivers.ActionSuspend)
	rewrite(t, recordOf(task), func(record map[string]any) {
		if record["phase"] != "suspended" {
			t.Fatalf("the record is not in phase suspended: %v", record)
		}
		record["phase"] = "resuming"
	})
	f.restartAgent()
	if err := f.d.Recover(f.ctx(), task, h); err != nil {
		t.Fatal(err)
	}
	f.condition(task, "suspended")
	f.act(task, drivers.ActionResume)
	f.condition(task, "running")
}

// A restarted VM keeps its disks.
func TestDiskSurvivesRestart(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.With(qemutest.Machine(f.g, "boots /dev/vda", "poweroff -f"), drivertest.Config{
		"disk": []any{map[string]any{"name": "data", "size": 16}},
	}))
	for i := range 2 {
		h := f.start(task)
		if exit := f.wait(task); !exit.OK() {
			t.Fatalf("exited with %+v", exit)
		}
		if want := fmt.Sprintf("boot %d of", i+1); !strings.Contains(output(task), want) {
			t.Fatalf("not %q: %s", want, output(task))
		}
		if err := f.d.Remove(f.ctx(), task, h); err != nil {
			t.Fatal(err)
		}
	}
}

// The group's ports are forwarded to the guest.
func TestPorts(t *testing.T) {
	f := setUp(t)
	addresses, err := freeport.Addresses(1)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", addresses[0])
	if err != nil {
		t.Fatal(err)
	}
	port := l.Addr().(*net.TCPAddr).Port
	task := f.task(qemutest.Machine(f.g, "net"))
	task.Ports = []*berthv1.PortGrant{{Name: "http", Port: uint32(port), To: 8080, Address: "127.0.0.1"}}
	_, err = f.d.Start(f.ctx(), task)
	if err == nil || problem.From(err).Kind != problem.Unavailable {
		t.Errorf("Start with a port that is taken = %v", err)
	}
	t.Log(err)
	if n := countQEMUs(task); n != 0 {
		t.Errorf("%d processes are left of a failed start", n)
	}
	l.Close()
	f.start(task)
	f.waitUntil("an answer", func() bool {
		c, err := net.DialTimeout("tcp", fmt.Sprintf("127.0.0.1:%d", port), time.Second)
		if err != nil {
			return false
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(2 * time.Second))
		fmt.Fprint(c, "GET / HTTP/1.0\r\n\r\n")
		b := make([]byte, 200)
		n, _ := c.Read(b)
		return strings.Contains(string(b[:n]), "200 OK")
	})
}

// A guest reboot and a full host disk are reported as events. The VM resumes when space is free.
func TestEvents(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task := f.task(qemutest.With(qemutest.Machine(f.g, "dd if=/dev/urandom of=/dev/vda bs=1M 2>/dev/null; sleep 1; reboot -f"), drivertest.Config{
		"disk": []any{map[string]any{"name": "data", "size": 96}},
	}))
	small := filepath.Join(task.Dirs.Shared, "data") // disks are stored here if it exists
	if err := os.MkdirAll(small, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", small, "tmpfs", 0, "size=48m"); err != nil {
		t.Skipf("cannot mount a small file system: %v", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(small, syscall.MNT_DETACH) })
	f.start(task)
	conditions := make(chan drivers.Condition, 100)
	ctx, cancel := contextFor(testTimeout)
	defer cancel()
	observed := make(chan struct{})
	go func() {
		defer close(observed)
		_ = f.d.Observe(ctx, task.ID, func(c drivers.Condition) { conditions <- c })
	}()
	awaitEvent := func(text, state string) {
		t.Helper()
		for {
			select {
			case c := <-conditions:
				t.Logf("%+v", c)
				if strings.Contains(c.Event, text) && (state == "" || c.State == state) {
					return
				}
			case <-ctx.Done():
				t.Fatalf("no event contains %q", text)
			}
		}
	}
	awaitEvent("disk is full", "")
	f.condition(task, "failing")
	if err := syscall.Mount("tmpfs", small, "tmpfs", syscall.MS_REMOUNT, "size=200m"); err != nil {
		t.Fatal(err)
	}
	awaitEvent("rebooted", "running")
	cancel()
	<-observed
	if err := f.d.Stop(f.ctx(), task.ID, "", 0); err != nil {
		t.Fatal(err)
	}
}
