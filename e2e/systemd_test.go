package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/drivers/qemu/qemutest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestSystemdHost runs the packaged units in a guest with systemd, cgroup v2 and AppArmor, and no
// network. The steps and assertions are in testdata/systemd/test.sh.
func TestSystemdHost(t *testing.T) {
	suite.Full(t)
	current := os.Getenv("BERTH_BINARY")
	if current == "" || runtime.GOARCH != "amd64" {
		t.Skip("needs an amd64 build in BERTH_BINARY")
	}
	g := qemutest.Need(t)
	files := t.TempDir()
	// The nested guest takes longer to shut down than the 5 s that a process gets.
	vm, err := g.ProgramDisk(guest.Program{AwaitButton: true, Delay: 8 * time.Second, Output: 3})
	if err := errors.Join(err, os.CopyFS(files, os.DirFS("testdata/systemd")), os.CopyFS(files, os.DirFS("../packaging"))); err != nil {
		t.Fatal(err)
	}
	old := current
	if released := releases(); len(released) > 0 {
		old = released[len(released)-1]
	}
	for name, from := range map[string]string{"berth": current, "berth-old": old, "vm.img": vm} {
		runTool(t, "cp", from, filepath.Join(files, name))
	}
	bootSystemd(t, g, files, 3)
}

func runTool(t *testing.T, program string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, program, args...).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", program, err, out)
	}
}

// bootSystemd boots the systemd guest with the directory files at /opt. Each boot runs its test.service.
func bootSystemd(t *testing.T, g *guest.Guest, files string, boots int) {
	root, work := g.SystemdRoot(t), t.TempDir()
	runTool(t, "mke2fs", "-q", "-t", "ext4", "-d", files, work+"/files.img", "1G")
	runTool(t, "qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", root, work+"/root.qcow2")
	for boot := 1; boot <= boots; boot++ {
		runTool(t, "qemu-system-x86_64", "-M", "q35", "-accel", "tcg", "-m", "2048", "-nodefaults", "-no-reboot", "-display", "none",
			// The guest's clock follows its instruction count, so load on this host triggers no timeouts.
			"-icount", "shift=1,sleep=off", "-rtc", fmt.Sprintf("clock=vm,base=%d-01-0%d", time.Now().Year()+1, boot),
			"-serial", "file:"+work+"/console", "-device", "virtio-rng",
			"-drive", "if=virtio,cache=unsafe,file="+work+"/root.qcow2", "-drive", "if=virtio,cache=unsafe,format=raw,file="+work+"/files.img",
			"-kernel", g.Kernel, "-initrd", g.Initrd, "-append", g.Cmdline(
				"mount -t ext4 /dev/vda /mnt; mount -t ext4 /dev/vdb /mnt/opt; cp /mnt/opt/test.service /mnt/etc/systemd/system",
				fmt.Sprintf("echo %d >/mnt/opt/boot", boot),
				"killall acpid; exec switch_root /mnt /lib/systemd/systemd --unit=test.service"))
		console, err := os.ReadFile(work + "/console")
		t.Logf("console of boot %d:\n%s", boot, console)
		if err != nil || t.Failed() || !strings.Contains(string(console), "ALL STEPS PASSED") {
			t.Fatalf("boot %d did not pass (%v)", boot, err)
		}
	}
}
