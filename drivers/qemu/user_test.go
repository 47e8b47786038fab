package qemu_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/drivertest"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/qemutest"
)

// runVMsAs restarts the agent with a value of agent.qemu.user.
func (f *fixture) runVMsAs(user string) {
	f.d.Close()
	cfg := qemutest.Config(f.g, parent, f.images)
	cfg.User = user
	f.d = qemu.New(cfg)
}

// qemuMajor returns the major version of the host's QEMU.
func (f *fixture) qemuMajor() (major int) {
	info, err := f.d.Probe(f.ctx())
	f.must(err)
	_, err = fmt.Sscanf(info.GetAttributes()["version.amd64"], "%d.", &major)
	f.must(err)
	return major
}

func (f *fixture) hasPostCopyWithoutRoot() bool {
	allowed, _ := os.ReadFile("/proc/sys/vm/unprivileged_userfaultfd")
	_, err := os.Stat("/dev/userfaultfd")
	return string(allowed) == "1\n" || err == nil && f.qemuMajor() >= 8
}

var realUID = regexp.MustCompile(`(?m)^Uid:\s+(\d+)`)

// uidOf returns the real user ID of a process.
func (f *fixture) uidOf(pid int) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	f.must(err)
	uid, err := strconv.Atoi(string(realUID.FindSubmatch(status)[1]))
	f.must(err)
	return uid
}

// usersOf returns the user IDs of the processes in a QEMU's cgroup, by the name of their program.
func (f *fixture) usersOf(qemuPID int) map[string]int {
	group, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", qemuPID))
	f.must(err)
	users := map[string]int{}
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		if other, _ := os.ReadFile(dir + "/cgroup"); slices.Equal(other, group) {
			program, _ := os.Readlink(dir + "/exe")
			pid, _ := strconv.Atoi(filepath.Base(dir))
			users[filepath.Base(program)] = f.uidOf(pid)
		}
	}
	return users
}

func canRead(uid int, path string) bool {
	cmd := exec.Command("head", "-c1", path)
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(uid)}}
	return cmd.Run() == nil
}

func (f *fixture) vmWithTPM() *drivers.Task {
	if _, err := exec.LookPath("swtpm"); err != nil {
		f.Skip("swtpm is not installed")
	}
	task := f.task(qemutest.With(f.haltedVM(disk("root", nil)), drivertest.Config{"tpm": true}))
	f.must(errors.Join(os.Chmod(filepath.Dir(task.Dirs.Alloc), 0o755), os.Chmod(task.Dirs.Alloc, 0o755)))
	return task
}

func TestEachVMHasItsOwnUser(t *testing.T) {
	f := setUp(t)
	a, b := f.vmWithTPM(), f.vmWithTPM()
	users, other := f.usersOf(f.start(a).PID), f.uidOf(f.start(b).PID)
	own := users["qemu-system-x86_64"]
	if own == 0 || other == 0 || own == other || users["swtpm"] != own || len(users) != 2 {
		t.Errorf("one VM has the users %v, and the other %d", users, other)
	}
	control := filepath.Join(a.Dirs.Task, "control")
	if f.must(errors.Join(os.WriteFile(control, []byte("x"), 0o600), os.Chmod(control, 0o644))); !canRead(other, control) {
		t.Fatal("the probe cannot read a public file")
	}
	for _, name := range []string{"root.qcow2", "root.qcow2.base", "tpm/tpm2-00.permall"} {
		if path := filepath.Join(diskDir(a), name); !canRead(0, path) || canRead(other, path) {
			t.Errorf("%s is missing, or another VM's user can read it", name)
		}
	}
	if f.reported(a).GetStartedAsRoot() {
		t.Error("the VM is reported as running as root")
	}
}

// An earlier release, a revert and a restore all leave the state to root.
func TestTPMLoadsStateThatRootOwns(t *testing.T) {
	f := setUp(t)
	first, second := f.vmWithTPM(), f.vmWithTPM()
	f.start(first)
	keys, err := os.ReadFile(filepath.Join(diskDir(first), "tpm", "tpm2-00.permall"))
	dir := filepath.Join(diskDir(second), "tpm")
	f.must(errors.Join(err, os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "tpm2-00.permall"), keys, 0o600)))
	if users := f.usersOf(f.start(second).PID); users["swtpm"] == 0 {
		t.Errorf("the VM has the users %v", users)
	}
	if log, err := os.ReadFile(filepath.Join(second.Dirs.State, "qemu.log")); err != nil || strings.Contains(strings.ToLower(string(log)), "tpm") {
		t.Errorf("the TPM has failed: %s, %v", log, err)
	}
}

// The agent reads swtpm's files as root, into snapshots and backups.
func TestLinkInTPMStateIsNotFollowed(t *testing.T) {
	f := setUp(t)
	task, secret := f.vmWithTPM(), filepath.Join(t.TempDir(), "secret")
	f.start(task)
	f.must(errors.Join(os.WriteFile(secret, []byte("x"), 0o600), os.Symlink(secret, filepath.Join(diskDir(task), "tpm", "link"))))
	if _, err := f.d.Snapshot(f.ctx(), task.ID, &drivers.SnapshotRequest{Name: "s"}); err == nil || !strings.Contains(err.Error(), "tpm/link") {
		t.Errorf("Snapshot: %v", err)
	}
}

// adopt leaves a running VM's record as release df3de830 wrote it, and recovers the VM with a new agent.
func (f *fixture) adopt(t *drivers.Task, h *drivers.Handle) {
	f.d.Close()
	var r map[string]json.RawMessage
	text, err := os.ReadFile(recordOf(t))
	f.must(errors.Join(err, json.Unmarshal(text, &r)))
	delete(r, "user")
	text, err = json.Marshal(r)
	f.must(errors.Join(err, os.WriteFile(recordOf(t), text, 0o600)))
	f.restartAgent()
	f.must(f.d.Recover(f.ctx(), t, h))
}

// A VM that an earlier release started as root keeps running, and leaves root at its next launch.
func TestAdoptedVMLeavesRoot(t *testing.T) {
	f, dest := setUp(t), anotherHost(t)
	f.runVMsAs("root")
	from, to := f.vmWithTPM(), dest.vmWithTPM()
	h := f.start(from)
	if f.uidOf(h.PID) != 0 || f.reported(from).GetStartedAsRoot() {
		t.Error("the operator's choice of root was ignored, or is reported as an old default")
	}
	f.adopt(from, h)
	f.snapshot(from, drivers.SnapshotRequest{Name: "s"})
	if f.uidOf(h.PID) != 0 || !f.reported(from).GetStartedAsRoot() {
		t.Error("the adopted VM is not reported as running as root")
	}
	f.must(f.d.DeleteSnapshot(f.ctx(), from.ID, "s"))
	f.migrateTo(dest, from, to, f.offerTo(dest, from, to))
	if h, err := dest.d.Start(f.ctx(), to); err != nil || f.uidOf(h.PID) == 0 || dest.reported(to).GetStartedAsRoot() {
		t.Errorf("the VM is still root after a migration: %v", err)
	}
}

func TestNamedUser(t *testing.T) {
	f := setUp(t)
	f.runVMsAs("no-such-user")
	task := f.task(f.haltedVM())
	info, err := f.d.Probe(f.ctx())
	f.must(err)
	if _, err := f.d.Start(f.ctx(), task); err == nil || !strings.Contains(info.GetVmHost().GetUserProblem(), "no-such-user") {
		t.Errorf("Start: %v; the host reports %q", err, info.GetVmHost().GetUserProblem())
	}
	f.runVMsAs("nobody")
	if uid := f.uidOf(f.start(task).PID); uid != 65534 {
		t.Errorf("QEMU has the user %d", uid)
	}
}
