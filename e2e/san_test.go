package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestStorageSAN runs two agents in guests that share a LUN, with a task and a VM on an lvm pool.
func TestStorageSAN(t *testing.T) {
	suite.Release(t)
	if unable() != "" || runtime.GOARCH != "amd64" {
		t.Skip("needs root on amd64")
	}
	for _, program := range strings.Fields("qemu-system-x86_64 qemu-img qemu-storage-daemon restic busybox ip") {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not in PATH; make test provides it", program)
		}
	}
	lab := t.TempDir()
	if err := guest.Counter(filepath.Join(lab, "counter.img")); err != nil {
		t.Fatal(err)
	}
	g := guest.For(t, "amd64").
		WithFullKernel(t, strings.Fields("crc32c_generic virtio_pci virtio_net virtio_rng virtio_scsi sd_mod 9pnet_virtio 9p overlay fuse loop ext4 i6300esb dm_mirror")...).
		WithFiles(t, map[string]string{"host.sh": "cloudlab/guest_host.sh"})
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	// The guests and the server exit with the script's PID namespace.
	cmd := exec.CommandContext(ctx, "bash", "testdata/storage/san.sh", g.Kernel, g.Initrd, guest.FastHost+" "+g.Cmdline(". /host.sh"), guest.SharedLVM(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	cmd.Env = append(os.Environ(), "LAB="+lab, "PATH="+bin+":"+os.Getenv("PATH"))
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}
