package ramdisk_test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/agent/internal/metal/bootdir"
	"github.com/berthd/berth/agent/internal/metal/order"
	"github.com/berthd/berth/internal/lib/debs"
	"github.com/berthd/berth/internal/testkit/suite"
)

// guestDisks has one disk per kind of controller, with the result of a secure erase.
var guestDisks = []struct{ serial, device, erased string }{
	{"NVME1", "nvme", "NVMe Format"},
	{"SATA1", "ide-hd,bus=ide.0", "overwrote"},
	{"SCSI1", "scsi-hd,bus=hba.0", "overwrote"},
	{"VIRTIO1", "virtio-blk-pci", "overwrote"},
}

// bootGuest boots the ramdisk in QEMU, with an Intel NIC on QEMU's user network.
func bootGuest(t *testing.T, params order.Boot, disks string) (keyboard io.Writer, console *buffer) {
	if _, err := exec.LookPath("qemu-system-x86_64"); err != nil {
		t.Skip("QEMU is not installed")
	}
	root, err := debs.Cached(t.Context(), "amd64", debs.BootPackages("amd64")...)
	if err != nil {
		t.Skipf("cannot fetch Debian's kernel: %v", err)
	}
	dir := t.TempDir()
	build := exec.Command("go", "build", "-o", dir+"/init", "./testdata/init")
	build.Env, build.Stderr = append(os.Environ(), "CGO_ENABLED=0", "GOARCH=amd64"), t.Output()
	must(t, build.Run())
	_, err = bootdir.Build(t.Context(), bootdir.Options{Dir: dir, Arch: "amd64", Root: root, Binary: dir + "/init"})
	must(t, err)
	params.URL = strings.Replace(params.URL, "127.0.0.1", "10.0.2.2", 1)
	args := strings.Fields("-M q35 -accel tcg -cpu qemu64 -m 512 -nodefaults -display none -serial stdio -no-reboot -device virtio-rng-pci " +
		"-netdev user,id=net,ipv6=off -device e1000e,netdev=net,mac=" + bootMAC + " -device virtio-scsi-pci,id=hba -device VGA -device ati-vga,romfile= " +
		"-uuid 11111111-2222-3333-4444-555555555555 -smbios type=1,serial=SYS1")
	for _, d := range guestDisks {
		path := filepath.Join(disks, d.serial)
		must(t, os.WriteFile(path, bytes.Repeat([]byte{0xaa}, 96*mib), 0o600))
		partition(t, path, "label: gpt\nstart=40MiB, size=16MiB\n")
		args = append(args, "-drive", fmt.Sprintf("if=none,id=%s,file=%s,format=raw,discard=unmap", d.serial, path),
			"-device", fmt.Sprintf("%s,drive=%s,serial=%[2]s", d.device, d.serial))
	}
	qemu := exec.CommandContext(t.Context(), "qemu-system-x86_64", append(args, "-kernel", dir+"/amd64/vmlinuz", "-initrd", dir+"/amd64/initrd",
		"-append", "console=ttyS0 loglevel=5 no_timer_check "+params.Cmdline())...)
	console = &buffer{}
	qemu.Stdout, qemu.Stderr = io.MultiWriter(console, t.Output()), console
	keyboard, err = qemu.StdinPipe()
	must(t, err)
	must(t, qemu.Start())
	t.Cleanup(func() { _ = qemu.Wait() })
	return keyboard, console
}

// TestGuest covers what files cannot: drivers, DHCP, disk identities and commands, and the console.
func TestGuest(t *testing.T) {
	suite.Full(t)
	c, dir := newConductor(t), t.TempDir()
	keyboard, console := bootGuest(t, c.boot, dir)
	hello := c.awaitHello()
	if want := (order.System{UUID: "11111111-2222-3333-4444-555555555555", Serial: "SYS1", MAC: bootMAC}); hello.System != want {
		t.Errorf("system is %+v, want %+v", hello.System, want)
	}
	if gpus := hello.Hardware.GetDevices(); len(gpus) != 1 || !strings.Contains(gpus[0].GetModel(), "Rage") {
		t.Errorf("devices are %v, want only the ATI card", gpus)
	}
	ids := map[string]order.DiskID{}
	for _, d := range hello.Disks {
		ids[d.Serial] = d.DiskID
	}
	img, content := c.offer()
	for _, d := range guestDisks {
		path, id := filepath.Join(dir, d.serial), ids[d.serial]
		c.mustRun(order.Order{Clean: []order.Clean{{Disk: id, Method: order.Metadata}}})
		if got := readFile(t, path); got[510] != 0 || got[40*mib] != 0 || got[30*mib] != 0xaa {
			t.Errorf("%s: erasing metadata must clear the table and the partition, and nothing in between", d.serial)
		}
		result := c.mustRun(order.Order{Clean: []order.Clean{{Disk: id, Method: order.SecureErase}}})
		if !strings.Contains(result.Notes[0], d.erased) || !bytes.Equal(readFile(t, path), make([]byte, 96*mib)) {
			t.Errorf("%s: data survived, or the method is not %q: %v", d.serial, d.erased, result.Notes)
		}
		result = c.mustRun(order.Order{Clean: []order.Clean{{Disk: id, Method: order.Discard}}, Deploy: &order.Deploy{Disk: id, Image: img, ConfigDrive: []byte("x")}})
		if !strings.Contains(result.Notes[0], "discarded") || !bytes.Equal(readFile(t, path)[mib:7*mib], content[mib:7*mib]) {
			t.Errorf("%s: the disk was not discarded, or differs from the image: %v", d.serial, result.Notes)
		}
	}
	c.mustRun(order.Order{Rescue: true})
	c.await("the prompt", func() bool { return strings.Contains(console.String(), "rescue# ") })
	_, err := io.WriteString(keyboard, "mke2fs -q /dev/vda1 && mount -t ext4 /dev/vda1 /mnt && echo mounted, $(ls /dev/vda? | wc -l) partitions\n")
	must(t, err)
	c.await("the shell's answer", func() bool { return strings.Contains(console.String(), "mounted, 2 partitions") })
}
