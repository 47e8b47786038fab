package storagetest

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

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
	if testing.Short() {
		t.Skip("emulating the instrumented binary takes too long for -short")
	}
	self, err := os.Executable()
	if _, missing := exec.LookPath("qemu-system-x86_64"); err != nil || missing != nil || runtime.GOARCH != "amd64" {
		t.Skip("needs qemu-system-x86_64 on amd64")
	}
	var line []string
	for _, word := range append(env, "PATH="+os.Getenv("PATH"), self, "-test.v", "-test.run="+pattern) {
		line = append(line, "'"+strings.ReplaceAll(word, "'", `'\''`)+"'")
	}
	script := filepath.Join(t.TempDir(), "test.sh")
	must(t, os.WriteFile(script, fmt.Appendf(nil, guestScript, strings.Join(line, " ")), 0o600))
	modules = append(modules, "virtio_pci", "virtio_net", "virtio_rng", "9pnet_virtio", "9p", "loop", "fuse", "xfs", "ext4")
	g := guest.For(t, "amd64").WithFullKernel(t, modules...).WithFiles(t, map[string]string{"test.sh": script})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	// With -icount, time in the guest follows its instructions, so a busy host causes no timeouts there.
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", "-M", "q35", "-cpu", "Westmere", "-m", "3G", "-accel", "tcg", "-icount", "shift=1",
		"-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot", "-device", "virtio-rng-pci",
		"-netdev", "user,id=net,ipv6=off", "-device", "virtio-net-pci,netdev=net,romfile=",
		"-fsdev", "local,id=host,path=/,security_model=none,readonly=on,multidevs=remap", "-device", "virtio-9p-pci,fsdev=host,mount_tag=host",
		"-kernel", g.Kernel, "-initrd", g.Initrd,
		"-append", "panic=-1 "+g.Cmdline("sh /test.sh && echo GUEST TESTS PASSED || dmesg | tail", "poweroff -f"))
	var console strings.Builder
	cmd.Stdout = io.MultiWriter(&console, t.Output())
	if err := storage.Wait(ctx, cmd); err != nil || !strings.Contains(console.String(), "\nGUEST TESTS PASSED") || strings.Contains(console.String(), "--- SKIP") || !strings.Contains(console.String(), "--- PASS") {
		t.Fatalf("the tests in the guest did not pass (QEMU: %v)", err)
	}
}
