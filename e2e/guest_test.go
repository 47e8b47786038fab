package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// condition evaluates custom script conditions, such as [arm64-guests] and [uefi], which report
// whether this host can run such guests.
func condition(words string) (bool, error) {
	switch words {
	case "full":
		return suite.IsFull(), nil
	case "release":
		return suite.IsRelease(), nil
	case "arm64-guests":
		_, err := exec.LookPath("qemu-system-aarch64")
		return err == nil && isFile("/usr/share/AAVMF/AAVMF_CODE.fd"), nil
	case "released":
		return released() != "", nil
	case "check-files":
		return isFile(bin + "/check"), nil
	case "uefi":
		return isFile("/usr/share/OVMF/OVMF_CODE_4M.fd"), nil
	}
	return false, fmt.Errorf("unknown condition %q", words)
}

// released returns the binary of the last release, or "".
func released() string { return os.Getenv("BERTH_RELEASED_BINARY") }

func isFile(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// cmdGuest creates boot media for a VM, or skips the script if that is not possible:
//
//	guest kernel                          sets KERNEL and INITRD
//	guest disk amd64 x.raw 'poweroff -f'  a disk whose guest runs the commands; iso creates a CD
//	guest ssh x.raw                       the same with a network, an SSH server and the guest agent
//	guest debian                          sets DEBIAN to a disk; only in the full suite
//	guest sector x.raw text               a disk that prints text and powers off; stays keeps running
//	guest button x.raw                    a disk that powers off when the power button is pressed
func cmdGuest(ts *testscript.TestScript, _ bool, args []string) {
	c := clusterOf(ts)
	if _, err := exec.LookPath("qemu-system-x86_64"); err != nil {
		c.t.Skip("qemu-system-x86_64 is not installed")
	}
	ctx := context.Background()
	build := func(arch string) *guest.Guest {
		g, err := guest.Build(ctx, arch)
		if err != nil {
			c.t.Skipf("cannot build a guest: %v", err)
		}
		return g
	}
	switch args[0] {
	case "kernel":
		g := build(runtime.GOARCH)
		ts.Setenv("KERNEL", g.Kernel)
		ts.Setenv("INITRD", g.Initrd)
	case "debian":
		if !suite.IsFull() {
			c.t.Skip(suite.SkipReason)
		}
		ts.Setenv("DEBIAN", guest.DebianFor(c.t))
	case "disk":
		ts.Check(build(args[1]).Disk(ctx, ts.MkAbs(args[2]), args[3:]...))
	case "ssh":
		g, err := build(runtime.GOARCH).WithSSH(ctx)
		if err != nil {
			c.t.Skipf("cannot build a guest: %v", err)
		}
		ts.Check(g.Disk(ctx, ts.MkAbs(args[1]), append(guest.SSHCommands(), args[2:]...)...))
	case "iso":
		ts.Check(build(args[1]).ISO(ctx, ts.MkAbs(args[2]), args[3:]...))
	case "button":
		disk, err := build("amd64").ProgramDisk(guest.Program{AwaitButton: true})
		ts.Check(err)
		ts.Check(os.WriteFile(ts.MkAbs(args[1]), []byte(ts.ReadFile(disk)), 0o644))
	case "sector", "stays":
		ts.Check(guest.Sector(ts.MkAbs(args[1]), args[2], args[0] == "sector"))
	default:
		ts.Fatalf("unknown kind of guest %q", args[0])
	}
	fmt.Fprintln(ts.Stdout(), args)
}
