package qemu_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/image"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/internal/testkit/suite"
)

// agentRun is the input of a child process that acts as an agent until it is killed.
type agentRun struct {
	Parent, Images, Guest string
	Task                  *drivers.Task
	Then                  []drivers.Action
	// Copies, if set, is a directory to which the agent copies the disks repeatedly.
	Copies string
}

const agentRunEnv = "BERTH_TEST_AGENT"

// runAgent starts the task and performs the requested operations.
func runAgent(text string) error {
	var l agentRun
	if err := json.Unmarshal([]byte(text), &l); err != nil {
		return err
	}
	ctx, cancel := contextFor(testTimeout)
	defer cancel()
	d := qemu.New(qemu.Config{CgroupParent: l.Parent, AllowEmulation: true, Images: image.Config{Dir: l.Images, HostDirs: []string{l.Guest}}})
	if _, err := d.Start(ctx, l.Task); err != nil {
		return err
	}
	for _, action := range l.Then {
		if err := d.Control(ctx, l.Task.ID, action); err != nil {
			return err
		}
	}
	for i := 0; l.Copies != ""; i++ {
		req := &drivers.CopyRequest{Dir: filepath.Join(l.Copies, strconv.Itoa(i)), Mark: "life", Since: "0"}
		if err := os.Mkdir(req.Dir, 0o755); err != nil {
			return err
		}
		if _, err := d.Copy(ctx, l.Task.ID, req, nil); err != nil {
			return err
		}
	}
	fmt.Println("done")
	time.Sleep(testTimeout)
	return nil
}

// runAndKillAgent runs an agent in a child process and kills it after a delay.
func (f *fixture) runAndKillAgent(t *drivers.Task, after time.Duration, then ...drivers.Action) {
	f.Helper()
	f.runAndKillAgentWith(agentRun{Task: t, Then: then}, after)
}

func (f *fixture) runAndKillAgentWith(l agentRun, after time.Duration) {
	f.Helper()
	l.Parent, l.Images, l.Guest = parent, f.images, filepath.Dir(f.g.Kernel)
	text, err := json.Marshal(l)
	if err != nil {
		f.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		f.Fatal(err)
	}
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), agentRunEnv+"="+string(text))
	cmd.Stderr = f.Output()
	if err := cmd.Start(); err != nil {
		f.Fatal(err)
	}
	time.Sleep(after)
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
}

// Killing the agent at any point in Start leaves at most one VM, which the next agent finds or
// creates.
func TestKilledWhileStarting(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	for _, after := range []int{20, 60, 100, 140, 180, 220, 260, 300, 400, 600, 1000} {
		task := f.task(qemutest.Machine(f.g))
		f.runAndKillAgent(task, time.Duration(after)*time.Millisecond)
		if n := countQEMUs(task); n > 1 {
			t.Errorf("after %d ms: %d VMs after the agent was killed", after, n)
		}
		f.restartAgent()
		h, err := f.d.Start(f.ctx(), task)
		if err != nil {
			t.Fatalf("after %d ms: Start: %v", after, err)
		}
		if n := countQEMUs(task); n != 1 {
			t.Errorf("after %d ms: %d VMs after the next start", after, n)
		}
		f.condition(task, "running")
		if err := f.d.Remove(f.ctx(), task, h); err != nil {
			t.Fatal(err)
		}
	}
}

// Killing the agent at any point in a suspend or resume leaves a VM that is running or can be
// resumed.
func TestKilledWhileSuspending(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	seen := map[string]int{}
	for _, after := range []int{300, 350, 400, 450, 500, 550, 600, 700, 900, 1500} {
		task := f.task(qemutest.Machine(f.g))
		f.runAndKillAgent(task, time.Duration(after)*time.Millisecond, drivers.ActionSuspend, drivers.ActionResume, drivers.ActionSuspend)
		f.restartAgent()
		h, err := f.d.Start(f.ctx(), task)
		if err != nil {
			t.Fatalf("after %d ms: Start: %v", after, err)
		}
		state := ""
		ctx, cancel := contextFor(testTimeout)
		_ = f.d.Observe(ctx, task.ID, func(c drivers.Condition) { state = c.State; cancel() })
		cancel()
		seen[state]++
		if n := countQEMUs(task); state == "suspended" && n != 0 || state != "suspended" && n != 1 {
			t.Errorf("after %d ms: %d QEMU processes for a VM that is %s", after, n, state)
		}
		if err := f.d.Control(f.ctx(), task.ID, drivers.ActionResume); err != nil {
			t.Errorf("after %d ms: resuming a VM that is %s: %v", after, state, err)
		}
		f.condition(task, "running")
		if n := countQEMUs(task); n != 1 {
			t.Errorf("after %d ms: %d QEMU processes after resuming", after, n)
		}
		if err := f.d.Remove(f.ctx(), task, h); err != nil {
			t.Fatal(err)
		}
	}
	t.Log(seen)
}

// Killing the agent at any point in a copy leaves nothing in QEMU, and the next copy is based on
// the last complete one.
func TestKilledWhileCopying(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	task, among := f.bootCounterTask(), t.TempDir()
	h := f.start(task)
	f.awaitConsole(task, "boot 1")
	f.copy(task, among, drivers.CopyRequest{Mark: "0"})
	for i, after := range []int{150, 250, 350, 450, 600, 900} {
		f.d.Close()
		copies := t.TempDir()
		f.runAndKillAgentWith(agentRun{Task: task, Copies: copies}, time.Duration(after)*time.Millisecond)
		started, _ := os.ReadDir(copies)
		f.restartAgent()
		if err := f.d.Recover(f.ctx(), task, h); err != nil {
			t.Fatal(err)
		}
		if next := f.copy(task, among, drivers.CopyRequest{Mark: strconv.Itoa(i + 1), Since: "0"}); next.Since != "0" {
			t.Errorf("after %d ms: the next copy is not incremental: %s", after, next.Reason)
		}
		if left := f.copyLeftovers(task); len(left) > 0 {
			t.Errorf("after %d ms, in copy %d, QEMU still has %q", after, len(started), left)
		}
	}
}

// copyLeftovers lists QEMU's copy jobs, open files and nodes.
func (f *fixture) copyLeftovers(t *drivers.Task) (left []string) {
	f.Helper()
	mon, err := qmp.Dial(f.ctx(), t.Dirs.State, machine.SpareQMPSocket)
	if err != nil {
		f.Fatal(err)
	}
	defer mon.Close()
	for _, query := range []string{"query-jobs", "query-fdsets", "query-block-exports", "query-named-block-nodes"} {
		var answer []json.RawMessage
		if err := mon.Run(f.ctx(), query, nil, &answer); err != nil {
			f.Fatal(err)
		}
		for _, one := range answer {
			if query != "query-named-block-nodes" || strings.Contains(string(one), "berth-copy") {
				left = append(left, string(one))
			}
		}
	}
	return left
}
