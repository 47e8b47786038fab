package accel

import (
	"context"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/qemu/guest"
)

// TestProbeAcceptsWorkingKVM runs again in an emulated guest that has KVM. The guest has Debian's newest kernel,
// because stable updates tighten KVM's checks of a vCPU's state.
func TestProbeAcceptsWorkingKVM(t *testing.T) {
	const inGuest = "BERTH_TEST_HAS_KVM"
	if os.Getenv(inGuest) != "" {
		if r := Probe(t.Context(), ""); !r.OK {
			t.Fatalf("the probe rejects KVM: %s", r.Reason)
		}
		return
	}
	if testing.Short() {
		t.Skip("the instrumented binary of a -short run is not static")
	}
	if runtime.GOARCH != "amd64" {
		t.Skip("needs amd64")
	}
	qemu, err := exec.LookPath("qemu-system-x86_64")
	if err != nil {
		t.Skip("qemu-system-x86_64 is not in PATH; make test provides it")
	}
	g := guest.For(t, "amd64").
		WithNewestKernel(t, "trixie", "linux-image-cloud-amd64", "kvm-amd").
		WithFiles(t, map[string]string{"test": "/proc/self/exe"})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	// With -icount, the guest's time follows its instructions, so the probe does not time out on a busy host.
	console, err := exec.CommandContext(ctx, qemu, "-M", "q35", "-accel", "tcg", "-cpu", guest.NestedKVM, "-icount", "shift=1,sleep=off",
		"-m", "256M", "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot", "-kernel", g.Kernel, "-initrd", g.Initrd,
		"-append", "panic=-1 "+g.Cmdline(inGuest+"=1 /test -test.v -test.run "+t.Name(), "poweroff -f")).CombinedOutput()
	if err != nil || !strings.Contains(string(console), "--- PASS: "+t.Name()) {
		t.Errorf("the test did not pass in the guest (QEMU: %v):\n%s", err, console)
	}
}
