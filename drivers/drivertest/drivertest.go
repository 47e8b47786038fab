// Package drivertest is the conformance suite for package drivers. A driver's tests call Run
// twice: with the driver itself, and with the driver served as a plugin.
//
// The suite simulates an agent crash by creating a new driver instance over the same directories,
// without closing the old one.
package drivertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Config is a task's config block.
type Config map[string]any

// Factory creates a driver and task configs for it. New and Forever are required. If another
// config is nil, the tests that need it are skipped.
type Factory struct {
	// New creates a driver instance that sees the tasks of earlier instances.
	New func(t *testing.T) drivers.Driver
	// Forever runs until it is stopped, and exits on SIGTERM.
	Forever Config
	// Stubborn runs until it is killed; it ignores SIGTERM.
	Stubborn Config
	// ExitWith runs for the given time, then exits with the code.
	ExitWith func(after time.Duration, code int) Config
	// NoExitCodes specifies that a task that exits on its own always has code 0, like a VM that
	// powers off. ExitWith is then called only with 0.
	NoExitCodes bool
	// Print writes the two strings and then runs forever.
	Print func(stdout, stderr string) Config
	// Ticks writes several lines per second to its standard output.
	Ticks Config
	// Flood writes the given number of bytes to its standard output, then exits with code 0.
	Flood func(bytes int) Config
	// Hog allocates the given memory, which exceeds its grant, and then runs forever.
	Hog func(mib int) Config
	// Invalid maps fields to configs that Prepare or Start must reject as Invalid in that field.
	Invalid map[string]Config
	// Failing maps test names to valid configs for which Start must fail.
	Failing map[string]Config
	// Exec holds the commands for CapExec.
	Exec *ExecCommands
	// User is the tasks' user; empty means the driver's default.
	User string
	// Console is a task with a serial console.
	Console *Console
	// Disked runs until it is stopped, and supports snapshots.
	Disked Config
	// MemoryMiB is the tasks' memory request (default 64). The grant adds OverheadMiB.
	MemoryMiB, OverheadMiB uint64
	// LateLogs specifies that output produced while no agent runs appears in the log files only
	// after Recover.
	LateLogs bool
	// Parallel runs the tests in parallel, for tasks that start slowly.
	Parallel bool
	// Patience is the timeout for every expected event (default 30 s). It is not a performance
	// requirement.
	Patience time.Duration
	// Leftovers lists the host resources that a removed task has left behind.
	Leftovers func(t *testing.T, task *drivers.Task) []string
}

// ExecCommands are commands that run inside a task.
type ExecCommands struct {
	// Task returns the config of the task to run the commands in. If nil, Factory.Forever is used.
	// The suite waits until Echo succeeds in the task.
	Task func(t *testing.T) Config
	// Sleeping succeeds while Sleep is running. If nil, Stats counts the task's processes.
	Sleeping []string
	// Echo writes "hello" and a newline.
	Echo []string
	// Cat copies its input to its output.
	Cat []string
	// Exit3 exits with code 3.
	Exit3 []string
	// Sleep runs for minutes.
	Sleep []string
	// Env writes the environment variable BERTH_TEST and a newline.
	Env []string
	// Size, if not nil, prints its terminal's "rows columns" at startup and on every change.
	Size []string
	// Missing, if not nil, is a command that does not exist.
	Missing []string
}

// defaultTimeout is the default of Factory.Patience.
const defaultTimeout = 30 * time.Second

func (h *harness) timeout() time.Duration { return cmp.Or(h.f.Patience, defaultTimeout) }

// Run runs the suite.
func Run(t *testing.T, f Factory) {
	if f.New == nil || f.Forever == nil {
		t.Fatal("drivertest: the factory lacks New or Forever")
	}
	for _, group := range []struct {
		name  string
		tests map[string]func(*testing.T, *harness)
	}{
		{"lifecycle", lifecycleTests},
		{"crash", crashTests},
		{"logs", logTests},
		{"capabilities", capabilityTests},
		{"vm", vmTests},
	} {
		names := make([]string, 0, len(group.tests))
		for name := range group.tests {
			names = append(names, name)
		}
		sort.Strings(names)
		for _, name := range names {
			t.Run(group.name+"/"+name, func(t *testing.T) {
				if f.Parallel {
					t.Parallel()
				}
				group.tests[name](t, newHarness(t, f))
			})
		}
	}
}

// harness holds one test's driver and tasks.
type harness struct {
	t *testing.T
	f Factory
	d drivers.Driver
}

func newHarness(t *testing.T, f Factory) *harness {
	return &harness{t: t, f: f, d: f.New(t)}
}

// crash replaces the driver instance, as an agent restart does.
func (h *harness) crash() { h.d = h.f.New(h.t) }

// code returns the exit code that a test should use: preferred, or 0 if the driver has no exit
// codes.
func (h *harness) code(preferred int) int {
	if h.f.NoExitCodes {
		return 0
	}
	return preferred
}

// skipUnless skips the test if the factory lacks a config that it needs.
func (h *harness) skipUnless(isSet bool, name string) {
	h.t.Helper()
	if !isSet {
		h.t.Skipf("the factory does not set %s", name)
	}
}

// capability returns the driver as a capability's interface. It skips the test if the capability
// is not declared.
func capability[P any](h *harness, c drivers.Capability) P {
	h.t.Helper()
	if !h.d.Info().Has(c) {
		h.t.Skipf("the driver does not declare the capability %q", c)
	}
	p, ok := drivers.As[P](h.d, c)
	if !ok {
		h.t.Fatalf("the driver declares the capability %q but does not implement its interface", c)
	}
	return p
}

func (h *harness) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), h.timeout())
	h.t.Cleanup(cancel)
	return ctx
}

// task creates a task with its own directories. Cleanup removes it and checks that it left nothing
// behind.
func (h *harness) task(c Config) *drivers.Task {
	h.t.Helper()
	block, err := structpb.NewStruct(c)
	if err != nil {
		h.t.Fatalf("the factory's config: %v", err)
	}
	dir := h.t.TempDir()
	memory := cmp.Or(h.f.MemoryMiB, 64)
	alloc := fmt.Sprintf("%08x-0000-4000-8000-%012x", rand.Uint32(), rand.Uint64()&0xffffffffffff)
	task := &drivers.Task{
		ID: alloc + "/main", AllocID: alloc, Name: "main", Job: "drivertest", Group: "group", Namespace: "default",
		Config:    block,
		Env:       map[string]string{"PATH": "/usr/local/bin:/usr/bin:/bin", "BERTH_TASK": "main"},
		User:      h.f.User,
		Resources: &berthv1.Resources{CpuMilli: 100, MemoryMib: memory, Pids: 64},
		Grant: &berthv1.TaskGrant{Task: "main", Cells: []*berthv1.CellGrant{
			{Cell: 0, CpuMilli: 100, MemoryMib: memory + h.f.OverheadMiB},
		}},
		Dirs: drivers.Dirs{
			Alloc: dir, Shared: filepath.Join(dir, "shared"), Task: filepath.Join(dir, "task"),
			Secrets: filepath.Join(dir, "secrets"), Logs: filepath.Join(dir, "logs"), State: filepath.Join(dir, "state"),
		},
		Logs:       drivers.LogPolicy{MaxFiles: 3, MaxFileBytes: 1 << 20},
		KillSignal: "SIGTERM", KillTimeout: 5 * time.Second,
	}
	for _, d := range []string{task.Dirs.Shared, task.Dirs.Task, task.Dirs.Secrets, task.Dirs.Logs, task.Dirs.State} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			h.t.Fatal(err)
		}
	}
	h.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), h.timeout())
		defer cancel()
		if err := h.f.New(h.t).Remove(ctx, task, nil); err != nil {
			h.t.Errorf("Remove at the end of the test: %v", err)
		}
		h.checkNoLeftovers(task)
	})
	return task
}

// checkNoLeftovers asserts that the task has no host resources and an empty state directory.
func (h *harness) checkNoLeftovers(task *drivers.Task) {
	h.t.Helper()
	entries, err := os.ReadDir(task.Dirs.State)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		h.t.Error(err)
	}
	for _, e := range entries {
		h.t.Errorf("left in the state directory: %s", e.Name())
	}
	if h.f.Leftovers != nil {
		for _, l := range h.f.Leftovers(h.t, task) {
			h.t.Errorf("left on the host: %s", l)
		}
	}
}

// start prepares and starts a task.
func (h *harness) start(task *drivers.Task) *drivers.Handle {
	h.t.Helper()
	if err := h.d.Prepare(h.ctx(), task, nil); err != nil {
		h.t.Fatalf("Prepare: %v", err)
	}
	handle, err := h.d.Start(h.ctx(), task)
	if err != nil {
		h.t.Fatalf("Start: %v", err)
	}
	if handle == nil {
		h.t.Fatal("Start returned neither a handle nor an error")
	}
	return handle
}

func (h *harness) wait(task *drivers.Task) *drivers.Exit {
	h.t.Helper()
	exit, err := h.d.Wait(h.ctx(), task.ID)
	if err != nil {
		h.t.Fatalf("Wait: %v", err)
	}
	return exit
}

// checkRunning asserts that Wait blocks.
func (h *harness) checkRunning(task *drivers.Task) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	if exit, err := h.d.Wait(ctx, task.ID); err == nil {
		h.t.Fatalf("the task is no longer running: %+v", exit)
	} else if ctx.Err() == nil {
		h.t.Fatalf("Wait: %v", err)
	}
}

// eventually polls until cond is true.
func (h *harness) eventually(description string, cond func() bool) {
	h.t.Helper()
	for deadline := time.Now().Add(h.timeout()); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			h.t.Fatalf("timed out waiting for %s", description)
		}
	}
}

// output returns the concatenated log files of a stream.
func output(task *drivers.Task, stream string) string {
	var all strings.Builder
	for _, name := range logFiles(task, stream) {
		data, _ := os.ReadFile(name)
		all.Write(data)
	}
	return all.String()
}

// logFiles returns the paths of a stream's log files, oldest first.
func logFiles(task *drivers.Task, stream string) []string {
	names, _ := filepath.Glob(filepath.Join(task.Dirs.Logs, task.Name+"."+stream+".*"))
	number := func(name string) (n int) {
		_, _ = fmt.Sscanf(filepath.Ext(name), ".%d", &n)
		return n
	}
	sort.Slice(names, func(i, j int) bool { return number(names[i]) < number(names[j]) })
	return names
}

// Processes lists the processes whose working directory is in dir, for Factory.Leftovers.
func Processes(dir string) (found []string) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd")
	for _, link := range links {
		if cwd, err := os.Readlink(link); err == nil && strings.HasPrefix(cwd, dir) {
			found = append(found, "process "+filepath.Base(filepath.Dir(link)))
		}
	}
	return found
}
