package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/vmfixture"
)

// TestVMImportDebian imports and boots Debian from each file format, with both firmwares. The full tier has
// one format for each firmware.
func TestVMImportDebian(t *testing.T) {
	if why := unable(); why != "" {
		t.Skip(why)
	} else if !suite.IsFull() {
		t.Skip(suite.SkipReason)
	}
	guest.For(t, "amd64").WithFullKernel(t) // fills the cache, because the namespace cannot download the kernel
	for _, format := range []string{"ova", "ovf", "vmx", "proxmox", "vzdump", "libvirt"} {
		for _, firmware := range []string{"bios", "uefi"} {
			t.Run(format+"-"+firmware, func(t *testing.T) {
				if name := format + "-" + firmware; name != "ova-uefi" && name != "vzdump-bios" {
					suite.Release(t)
				}
				if !netnstest.Enter(t, "BERTH_BINARY="+filepath.Join(bin, "berth")) {
					return
				}
				params := scriptParams(t)
				params.Dir = "testdata/import"
				params.Setup = func(env *testscript.Env) error {
					env.Vars = append(env.Vars, "FORMAT="+format, "FIRMWARE="+firmware)
					return newCluster(env)
				}
				params.Condition = func(name string) (bool, error) {
					if name == "vzdump" {
						return format == name, nil
					}
					return condition(name)
				}
				testscript.Run(t, params)
			})
		}
	}
}

// cmdVzdump writes a vzdump archive whose raw disks are scsi0, scsi1 and so on:
//
//	vzdump ARCHIVE CONFIG DISK...
func cmdVzdump(ts *testscript.TestScript, _ bool, args []string) {
	var devices []vmfixture.Device
	for i, name := range args[2:] {
		disk, err := os.Open(ts.MkAbs(name))
		ts.Check(err)
		defer disk.Close()
		info, err := disk.Stat()
		ts.Check(err)
		devices = append(devices, vmfixture.Device{Name: fmt.Sprint("drive-scsi", i), Data: disk, Size: info.Size()})
	}
	archive, err := os.Create(ts.MkAbs(args[0]))
	ts.Check(err)
	defer archive.Close()
	ts.Check(vmfixture.WriteVMA(archive, ts.ReadFile(args[1]), devices...))
}

// cmdInstalledDebian writes a raw disk with Debian, a static address and a key for root. It boots the generic kernel,
// as an installation on another hypervisor does, because the cloud kernel has no driver for SATA or e1000.
//
//	installed-debian DISK MAC CIDR KEY
func cmdInstalledDebian(ts *testscript.TestScript, _ bool, args []string) {
	t, ctx, disk := clusterOf(ts).t, context.Background(), ts.MkAbs(args[0])
	g, err := guest.Build(ctx, "amd64")
	if err != nil {
		t.Skipf("cannot build a guest: %v", err)
	}
	ts.Check(os.WriteFile(disk+".sh", fmt.Appendf(nil, `
		for i in $(seq 600); do mount -t ext4 "$(findfs LABEL=root)" /mnt 2>/dev/null && break; sleep 1; done
		printf '[Match]\nMACAddress=%s\n[Network]\nAddress=%s\n' >/mnt/etc/systemd/network/10-static.network
		ln -sf /lib/systemd/system/systemd-networkd.service /mnt/etc/systemd/system/multi-user.target.wants/
		mkdir -p /mnt/root/.ssh && echo '%s' >/mnt/root/.ssh/authorized_keys
		killall acpid
		exec switch_root /mnt /sbin/init`, args[1], args[2], strings.Join(args[3:], " ")), 0o600))
	g = g.WithFullKernel(t, "ahci", "sd_mod", "virtio_pci", "virtio_blk", "virtio_scsi", "virtio_net", "e1000", "e1000e", "crc32c_generic", "ext4", "button", "evdev").
		WithFiles(t, map[string]string{"start": disk + ".sh"})
	ts.Check(os.Symlink(g.Kernel, ts.MkAbs("vmlinuz"))) // the boot loaders expect this name
	g.Kernel = ts.MkAbs("vmlinuz")
	ts.Check(exec.Command("qemu-img", "convert", "-O", "raw", guest.DebianFor(t), disk).Run())
	ts.Check(g.Disk(ctx, disk+".boot", ". /start"))
	ts.Check(exec.Command("dd", "if="+disk+".boot", "of="+disk, "bs=1M", "skip=1", "seek=1", "conv=notrunc").Run()) // the boot partition
}
