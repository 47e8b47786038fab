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

// TestReleaseKVM runs a VM on KVM, in an emulated host with the newest kernel of each supported Debian release.
func TestReleaseKVM(t *testing.T) {
	suite.Release(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	if runtime.GOARCH != "amd64" {
		t.Skip("needs amd64")
	}
	for _, program := range strings.Fields("qemu-system-x86_64 qemu-img qemu-storage-daemon restic busybox ip pgrep taskset") {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not in PATH; the Makefile provides it", program)
		}
	}
	for _, release := range []string{"bookworm", "trixie"} {
		t.Run(release, func(t *testing.T) { runKVMLab(t, release) })
	}
}

func runKVMLab(t *testing.T, release string) {
	lab, g := t.TempDir(), guest.For(t, "amd64")
	if err := g.Disk(t.Context(), filepath.Join(lab, "vm.img"), "dmesg | grep Hypervisor"); err != nil {
		t.Fatal(err)
	}
	modules := strings.Fields("kvm-amd virtio_pci virtio_net virtio_rng 9pnet_virtio 9p fuse") // the cloud kernel lacks 9p
	host := g.WithNewestKernel(t, release, "linux-image-amd64", modules...).WithFiles(t, map[string]string{"host.sh": "cloudlab/guest_host.sh"})
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	// The hosts and the server exit with the script's PID namespace.
	cmd := exec.CommandContext(ctx, "bash", "testdata/release/kvm.sh", guest.NestedKVM, host.Kernel, host.Initrd, guest.FastHost+" "+host.Cmdline(". /host.sh"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Pdeathsig: syscall.SIGKILL}
	cmd.Env = append(os.Environ(), "LAB="+lab, "PATH="+bin+":"+os.Getenv("PATH"))
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}
