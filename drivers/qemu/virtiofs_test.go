package qemu_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/problem"
)

func TestVirtiofs(t *testing.T) {
	suite.Full(t)
	f := setUp(t)
	f.g = f.g.WithFullKernel(t, "virtio_pci", "virtiofs")
	cfg := qemutest.Config(f.g, parent, f.images)
	cfg.Images.HostDirs = append(cfg.Images.HostDirs, filepath.Dir(f.g.Initrd))
	restartAgent := func() {
		f.d.Close()
		f.d = qemu.New(cfg)
	}
	restartAgent()

	out, in := t.TempDir(), t.TempDir()
	f.must(os.WriteFile(in+"/dataset", []byte("samples\n"), 0o600))
	task := f.task(qemutest.Machine(f.g,
		"mkdir /out /in; mount -t virtiofs mnt-out /out; mount -t virtiofs in /in",
		"cp /in/dataset /out/copy; touch /in/new; mknod /out/zero c 1 5; echo copied",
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
