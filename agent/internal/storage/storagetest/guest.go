package storagetest

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"al.essio.dev/pkg/shellescape"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/qemu/guest"
)

// guestScript makes the host's root, read-only, the root of the test. Its arguments are PATH and the
// command line.
const guestScript = `set -e
ip link set lo up; ip link set eth0 up
ip address add 10.0.2.15/24 dev eth0; ip route add default via 10.0.2.2
mount -t 9p -o trans=virtio,ro,cache=loose,msize=512000 host /mnt
for dir in proc sys dev; do mount -o rbind /$dir /mnt/$dir; done
mount -t tmpfs run /mnt/run; mount -t tmpfs -o size=2g tmp /mnt/var/tmp
mkdir -p /mnt/run/lock /mnt/run/cryptsetup
exec chroot /mnt /usr/bin/env TMPDIR=/var/tmp BERTH_TEST_FULL=1 %s
`

// InGuest runs the tests of this binary that match a pattern in a guest with Debian's kernel and the
// given modules, for the kernel clients that the host may lack. The guest uses the host's programs,
// and reaches the addresses of the caller's network namespace. env holds NAME=VALUE pairs.
func InGuest(t *testing.T, pattern string, modules []string, env ...string) {
	t.Helper()
	if console, err := (Guest{Pattern: pattern, Modules: modules, Env: env}).Start(t)(); err != nil || !Passed(console) {
		t.Fatalf("the tests in the guest did not pass (QEMU: %v)", err)
	}
}

// Passed reports whether a guest's console shows that its tests ran and passed.
func Passed(console string) bool {
	return strings.Contains(console, "\nGUEST TESTS PASSED") && !strings.Contains(console, "--- SKIP") && strings.Contains(console, "--- PASS")
}

// Guest is a guest of InGuest.
type Guest struct {
	// Pattern and Skip are the values of -test.run and -test.skip.
	Pattern, Skip string
	Modules, Env  []string
	// Devices are further arguments of QEMU.
	Devices []string
	// RealTime gives the guest the host's clock, as it needs to share leases with another.
	RealTime bool
}

// Start boots the guest. wait returns its console once it has powered off or was reset.
func (x Guest) Start(t *testing.T) (wait func() (console string, err error)) {
	t.Helper()
	if testing.Short() {
		t.Skip("emulating the instrumented binary takes too long for -short")
	}
	self, err := os.Executable()
	if _, missing := exec.LookPath("qemu-system-x86_64"); err != nil || missing != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs qemu-system-x86_64 on amd64")
	}
	line := append(slices.Clone(x.Env), "PATH="+os.Getenv("PATH"), self, "-test.v", "-test.run="+x.Pattern, "-test.skip="+x.Skip)
	script := filepath.Join(t.TempDir(), "test.sh")
	must(t, os.WriteFile(script, fmt.Appendf(nil, guestScript, shellescape.QuoteCommand(line)), 0o600))
	modules := append(slices.Clone(x.Modules), "virtio_pci", "virtio_net", "virtio_rng", "9pnet_virtio", "9p", "loop", "fuse", "xfs", "ext4")
	g := guest.For(t, "amd64").WithFullKernel(t, modules...).WithFiles(t, map[string]string{"test.sh": script})
	args := append([]string{
		"-M", "q35", "-cpu", "Westmere", "-m", "3G", "-accel", "tcg", "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot", "-device", "virtio-rng-pci",
		"-netdev", "user,id=net,ipv6=off", "-device", "virtio-net-pci,netdev=net,romfile=",
		"-fsdev", "local,id=host,path=/,security_model=none,readonly=on,multidevs=remap", "-device", "virtio-9p-pci,fsdev=host,mount_tag=host",
		"-kernel", g.Kernel, "-initrd", g.Initrd,
		"-append", "panic=-1 " + guest.FastHost + " " + g.Cmdline("sh /test.sh && echo GUEST TESTS PASSED || dmesg | tail", "poweroff -f"),
	}, x.Devices...)
	if !x.RealTime { // time in the guest follows its instructions, so a busy host causes no timeouts there
		args = append(args, "-icount", "shift=1")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", args...)
	var console strings.Builder
	cmd.Stdout = io.MultiWriter(&console, t.Output())
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		err = storage.Wait(ctx, cmd)
	}()
	t.Cleanup(func() { <-done })
	return func() (string, error) {
		<-done
		return console.String(), err
	}
}
