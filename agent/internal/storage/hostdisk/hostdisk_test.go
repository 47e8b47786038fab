package hostdisk

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
)

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not in PATH; make test provides it", program)
		}
	}
}

func only(t *testing.T, dir string) Disk {
	t.Helper()
	all, err := Finder{Root: "/", Dir: dir}.List()
	if err != nil || len(all) != 1 {
		t.Fatalf("disks: %v, %v", all, err)
	}
	return all[0]
}

func TestListSysfs(t *testing.T) {
	need(t, "wipefs")
	root := t.TempDir()
	shell(t, root, `mkdir -p sys/block dev/disk/by-id
		disk() { mkdir -p sys/devices/$2/$1/device; ln -s ../devices/$2/$1 sys/block/$1; }
		disk sda pci0/ata1; ln -s ../../sda dev/disk/by-id/ata-X; ln -s ../../sda dev/disk/by-id/wwn-0x5; ln -s ../../sda1 dev/disk/by-id/wwn-0x5-part1
		disk vdb pci0/virtio2
		disk nvme0n1 subsys0; mkdir sys/block/nvme0n1/device/nvme0; echo pcie >sys/block/nvme0n1/device/nvme0/transport
		disk nvme1n1 subsys1; mkdir sys/block/nvme1n1/device/nvme1; echo tcp >sys/block/nvme1n1/device/nvme1/transport
		disk nvme0c0n1 pci0/nvme0; echo 1 >sys/block/nvme0c0n1/hidden
		disk sdb platform/host3/session1
		disk sdc pci0/host4/rport-4:0-1
		disk sr0 pci0/ata2; echo 1 >sys/block/sr0/removable; echo 5 >sys/block/sr0/device/type
		disk sdd pci0/ata3; echo 1 >sys/block/sdd/removable
		disk sde pci0/usb2/2-1; echo 0 >sys/block/sde/removable
		disk sdf pci0/usb2/2-2; echo 1 >sys/block/sdf/removable; echo 0 >sys/block/sdf/size
		echo 2097152 >sys/block/sdb/size
		(cd dev; truncate -s 6G sda vdb nvme0n1 sdd sde)
		mkdir sys/block/loop0 sys/block/rbd0`)
	all, err := Finder{Root: root}.List()
	var got []string
	for _, d := range all {
		state := d.Inspect(t.Context())
		got = append(got, fmt.Sprintf("%s=%s %d %s", d.Name, strings.TrimPrefix(d.Path, root), state.GetSizeMib(), state.GetUnusable()))
		if err := d.Wipe(t.Context(), ""); (err != nil) != (state.GetUnusable() != "") {
			t.Errorf("wiping %s: %v", d.Name, err)
		}
	}
	want := []string{
		"nvme0n1=/dev/nvme0n1 6144 ",
		"nvme1n1=/dev/nvme1n1 0 attached by NVMe over fabrics, so other hosts may use it",
		"sdb=/dev/sdb 1024 attached by iSCSI, so other hosts may use it",
		"sdc=/dev/sdc 0 attached by Fibre Channel, so other hosts may use it",
		"sdd=/dev/sdd 6144 ",
		"sde=/dev/sde 6144 attached by USB",
		"vdb=/dev/vdb 6144 ",
		"wwn-0x5=/dev/sda 6144 ",
	}
	if err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
	const osd = "0b1f6a52-7c1d-4f0e-9d57-3e2a8c4b6d10"
	shell(t, root, `printf 'bluestore block device\n`+osd+`\n' | dd of=dev/sde conv=notrunc`)
	if label, _, err := all[5].Label(t.Context()); label != osd {
		t.Errorf("an existing OSD on a USB disk: got %q, %v", label, err)
	}
}

func TestDataIsFoundAndWiped(t *testing.T) {
	need(t, "wipefs", "mkswap", "sfdisk")
	const osd = "0b1f6a52-7c1d-4f0e-9d57-3e2a8c4b6d10"
	for content, script := range map[string]string{
		"swap":            "mkswap -q d",
		"PMBR, gpt":       "echo 'label: gpt' | sfdisk -q d",
		"Ceph OSD " + osd: `printf 'bluestore block device\n` + osd + `\n' | dd of=d conv=notrunc`,
		"unknown format":  "echo x | dd of=d bs=1k seek=900 conv=notrunc",
		"unknown":         "truncate -s -2 d; echo x >>d",
	} {
		t.Run(content, func(t *testing.T) {
			dir := t.TempDir()
			shell(t, dir, "umask 077; truncate -s 6G d; "+script)
			d := only(t, dir)
			found := d.Inspect(t.Context()).GetContent()
			if !strings.HasPrefix(found, content) {
				t.Fatalf("content: %q", found)
			}
			if err := d.Wipe(t.Context(), "ext4"); !problem.Is(err, problem.Conflict) || d.Inspect(t.Context()).GetContent() != found {
				t.Fatalf("a wipe that expects other content: %v", err)
			}
			if err := d.Wipe(t.Context(), found); err != nil {
				t.Fatal(err)
			}
			if after := d.Inspect(t.Context()); after.GetContent()+after.GetUnusable() != "" || after.GetSizeMib() != 6<<10 {
				t.Errorf("after the wipe: %v", after)
			}
		})
	}
}

func TestFailedCheckIsNotEmpty(t *testing.T) {
	dir := t.TempDir()
	shell(t, dir, "truncate -s 6G d")
	t.Setenv("PATH", dir)
	if got := only(t, dir).Inspect(t.Context()); !strings.Contains(got.GetUnusable(), "wipefs is not installed") {
		t.Errorf("got %v", got)
	}
}

func TestMountedDiskIsNotWiped(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	need(t, "wipefs", "losetup", "mkfs.ext4")
	dir := t.TempDir()
	device := shell(t, dir, "mkdir disks mnt; truncate -s 6G image; mkfs.ext4 -q -O ^has_journal -N 64 image; losetup --find --show image")
	t.Cleanup(func() { shell(t, dir, "! mountpoint -q mnt || umount mnt; losetup -d "+device) })
	shell(t, dir, "ln -s "+device+" disks/d; mount "+device+" mnt")
	d := only(t, filepath.Join(dir, "disks"))
	state := d.Inspect(t.Context())
	if state.GetUnusable() != errInUse.Error() || d.Wipe(t.Context(), state.GetContent()) == nil || d.Zero() == nil {
		t.Fatalf("a mounted disk: %v", state)
	}
	shell(t, dir, "umount mnt")
	if err := d.Wipe(t.Context(), state.GetContent()); err != nil {
		t.Fatal(err)
	}
	if after := d.Inspect(t.Context()); after.GetContent()+after.GetUnusable() != "" {
		t.Errorf("after the wipe: %v", after)
	}
}
