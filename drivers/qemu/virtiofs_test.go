package qemu_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

func TestVirtiofs(t *testing.T) {
	suite.Full(t)
	t.Run("mapped by the kernel", func(t *testing.T) { testVirtiofs(t, t.TempDir()) })
	t.Run("mapped by bindfs", func(t *testing.T) { // as on NFS, the kernel cannot map the owners of this FUSE mount
		dir := t.TempDir()
		if out, err := exec.Command("bindfs", t.TempDir(), dir).CombinedOutput(); err != nil {
			t.Skipf("needs bindfs: %v: %s", err, out)
		}
		t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
		testVirtiofs(t, dir)
	})
}

func testVirtiofs(t *testing.T, out string) {
	f := setUp(t)
	f.g = f.g.WithFullKernel(t, "virtio_pci", "virtiofs")
	cfg := qemutest.Config(f.g, parent, f.images)
	cfg.Images.HostDirs = append(cfg.Images.HostDirs, filepath.Dir(f.g.Initrd))
	restartAgent := func() {
		f.d.Close()
		f.d = qemu.New(cfg)
	}
	restartAgent()

	in := t.TempDir()
	f.must(os.WriteFile(in+"/dataset", []byte("samples\n"), 0o600))
	task := f.task(qemutest.Machine(f.g,
		"mkdir /out /in; mount -t virtiofs mnt-out /out; mount -t virtiofs in /in",
		"cp /in/dataset /out/copy; touch /in/new; mknod /out/zero c 1 5; touch /out/owned; chown 1500000000:1000 /out/owned; echo copied",
		"until [ -e /out/again ]; do sleep 0.2; done; echo later >/out/later; echo finished"))
	task.Resources.MemoryMib = 160
	task.Mounts = []drivers.Mount{
		{Source: out, Destination: "/mnt/out", Shared: true}, {Source: in, Destination: "/in", ReadOnly: true, Shared: true},
		{Source: "/etc/hosts", Destination: "/etc/hosts"},
	}
	h := f.start(task)
	f.awaitConsole(task, "copied\r\n")
	if text, err := os.ReadFile(out + "/copy"); string(text) != "samples\n" {
		t.Errorf("the guest wrote %q: %v", text, err)
	}
	for name, want := range map[string][2]uint32{"copy": {0, 0}, "owned": {1500000000, 1000}} {
		var st syscall.Stat_t
		if f.must(syscall.Stat(filepath.Join(out, name), &st)); [2]uint32{st.Uid, st.Gid} != want {
			t.Errorf("%s belongs to %d:%d on the volume", name, st.Uid, st.Gid)
		}
	}
	if users := f.usersOf(h.PID); users["virtiofsd"] == 0 {
		t.Errorf("the VM's processes have the users %v", users)
	}
	for _, refused := range []string{in + "/new", out + "/zero"} {
		if _, err := os.Lstat(refused); err == nil {
			t.Errorf("the guest has created %s", refused)
		}
	}
	if err := f.d.Control(f.ctx(), task.ID, drivers.ActionSuspend); !problem.Is(err, problem.Unsupported) || !strings.Contains(err.Error(), "virtiofs") {
		t.Errorf("suspending returned %v", err)
	}

	restartAgent()
	f.must(f.d.Recover(f.ctx(), task, h))
	f.must(os.WriteFile(out+"/again", nil, 0o600))
	f.awaitConsole(task, "finished\r\n")
	if text, err := os.ReadFile(out + "/later"); string(text) != "later\n" {
		t.Errorf("after the agent's restart, the guest wrote %q: %v", text, err)
	}
}

func TestLostMountIsReported(t *testing.T) {
	f := setUp(t)
	task := f.task(f.haltedVM())
	f.start(task)
	f.condition(task, "running")
	dir := qemu.StageDir(task)
	f.must(os.MkdirAll(dir, 0o711))
	f.must(os.WriteFile(filepath.Join(dir, "0.bindfs"), nil, 0o600)) // a lock that no process holds
	defer os.RemoveAll(dir)
	f.act(task, drivers.ActionPause)
	f.act(task, drivers.ActionResume)
	f.condition(task, "degraded")
}
