package guest

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/berthd/berth/internal/lib/debs"
)

// Layout of a bootable disk: one FAT partition, aligned so that a CD boot entry can reference it.
const (
	sector         = 512
	partitionBegin = 1 << 20
	partitionSize  = 47 << 20
)

// Disk writes a raw image that boots the guest with BIOS (amd64) or UEFI, using the kernel command
// line of Cmdline.
func (g *Guest) Disk(ctx context.Context, path string, commands ...string) error {
	tools, err := g.tools(ctx)
	if err != nil {
		return err
	}
	if path, err = filepath.Abs(path); err != nil { // the tools run in another directory
		return err
	}
	if err := g.writeDisk(ctx, tools, path, g.Cmdline(commands...)); err != nil {
		_ = os.Remove(path)
		return fmt.Errorf("creating a bootable disk: %w", err)
	}
	return nil
}

// tools returns the directory of the unpacked boot loaders and FAT tools. The FAT tools run on the
// host and write a file system without mounting it.
func (g *Guest) tools(ctx context.Context) (string, error) {
	dir := filepath.Join(filepath.Dir(g.dir), g.Arch+"-tools")
	return dir, buildOnce(dir, func(part string) error {
		if err := debs.Unpack(ctx, g.Arch, part, "systemd-boot-efi"); err != nil {
			return err
		}
		packages := []string{"mtools"}
		if g.hasBIOS() {
			packages = append(packages, "syslinux", "syslinux-common")
		}
		return debs.Unpack(ctx, runtime.GOARCH, part, packages...)
	})
}

// hasBIOS reports whether the guest's disks boot with a BIOS. The syslinux installer exists only
// for amd64.
func (g *Guest) hasBIOS() bool { return g.Arch == "amd64" && runtime.GOARCH == "amd64" }

func (g *Guest) writeDisk(ctx context.Context, tools, path, cmdline string) error {
	if err := g.writePartitions(tools, path); err != nil {
		return err
	}
	scratch, err := os.MkdirTemp("", "berth-guest-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	efi, loader := "BOOTX64.EFI", "systemd-bootx64.efi"
	if g.Arch == "arm64" {
		efi, loader = "BOOTAA64.EFI", "systemd-bootaa64.efi"
	}
	entry := "title guest\nlinux /vmlinuz\ninitrd /initrd\noptions " + cmdline + "\n"
	syslinux := "DEFAULT guest\nPROMPT 0\nLABEL guest\nKERNEL /vmlinuz\nINITRD /initrd\nAPPEND " + cmdline + "\n"
	for name, content := range map[string]string{"guest.conf": entry, "loader.conf": "timeout 0\n", "syslinux.cfg": syslinux} {
		if err := os.WriteFile(filepath.Join(scratch, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	fat := fmt.Sprintf("%s@@%d", path, partitionBegin)
	steps := [][]string{
		{"mformat", "-i", fat, "-T", fmt.Sprint(partitionSize / sector), "-h", "16", "-s", "63", "-H", fmt.Sprint(partitionBegin / sector), "::"},
		{"mmd", "-i", fat, "::/EFI", "::/EFI/BOOT", "::/loader", "::/loader/entries"},
		{"mcopy", "-i", fat, g.Kernel, g.Initrd, filepath.Join(scratch, "syslinux.cfg"), "::/"},
		{"mcopy", "-i", fat, filepath.Join(tools, "usr/lib/systemd/boot/efi", loader), "::/EFI/BOOT/" + efi},
		{"mcopy", "-i", fat, filepath.Join(scratch, "loader.conf"), "::/loader/"},
		{"mcopy", "-i", fat, filepath.Join(scratch, "guest.conf"), "::/loader/entries/"},
	}
	if g.hasBIOS() {
		steps = append(steps, []string{"syslinux", "--install", "-t", fmt.Sprint(partitionBegin), path})
	}
	bin := filepath.Join(tools, "usr/bin")
	for _, s := range steps {
		// Set PATH, because the unpacked tools call each other by name.
		args := append([]string{"PATH=" + bin + ":" + os.Getenv("PATH"), "MTOOLS_SKIP_CHECK=1", filepath.Join(bin, s[0])}, s[1:]...)
		if _, err := run(ctx, scratch, "env", args...); err != nil {
			return err
		}
	}
	return nil
}

// writePartitions creates an image with one active EFI system partition.
func (g *Guest) writePartitions(tools, path string) error {
	mbr := make([]byte, sector)
	if g.hasBIOS() {
		code, err := os.ReadFile(filepath.Join(tools, "usr/lib/syslinux/mbr/mbr.bin"))
		if err != nil {
			return err
		}
		copy(mbr, code)
	}
	p := mbr[446:]
	p[0], p[4] = 0x80, 0xef
	copy(p[1:], "\xfe\xff\xff")
	copy(p[5:], "\xfe\xff\xff")
	binary.LittleEndian.PutUint32(p[8:], partitionBegin/sector)
	binary.LittleEndian.PutUint32(p[12:], partitionSize/sector)
	copy(mbr[510:], "\x55\xaa")
	if err := os.WriteFile(path, mbr, 0o644); err != nil {
		return err
	}
	return os.Truncate(path, partitionBegin+partitionSize)
}

// ISO writes a CD image that boots the guest. The ISO embeds a Disk image. BIOS boots it through
// hard disk emulation, and UEFI reads its partition.
func (g *Guest) ISO(ctx context.Context, path string, commands ...string) error {
	disk := path + ".disk"
	defer os.Remove(disk)
	if err := g.Disk(ctx, disk, commands...); err != nil {
		return err
	}
	content, err := os.Open(disk)
	if err != nil {
		return err
	}
	defer content.Close()
	iso, err := os.Create(path)
	if err != nil {
		return err
	}
	defer iso.Close()
	if _, err := iso.Write(isoHead()); err != nil {
		return err
	}
	if _, err := io.Copy(iso, content); err != nil {
		return err
	}
	return iso.Close()
}

// Blocks of the CD: 16 unused, three descriptors, the boot catalog, a directory and the disk.
const (
	isoBlock    = 2048
	catalogAt   = 19
	rootAt      = 20
	diskAt      = 21
	isoBlocks   = diskAt + (partitionBegin+partitionSize)/isoBlock
	hardDisk    = 4 // media type: hard disk emulation
	noEmulation = 0
)

// isoHead returns the El Torito structures that precede the disk.
func isoHead() []byte {
	head := make([]byte, diskAt*isoBlock)
	at := func(block int) []byte { return head[block*isoBlock : (block+1)*isoBlock] }

	volume := at(16)
	copy(volume, "\x01CD001\x01")
	copy(volume[8:], strings.Repeat(" ", 32)+"BERTH_GUEST"+strings.Repeat(" ", 21))
	both32(volume[80:], isoBlocks)
	both16(volume[120:], 1)
	both16(volume[124:], 1)
	both16(volume[128:], isoBlock)
	directory(volume[156:], 0)
	for i := 190; i < 881; i++ {
		volume[i] = ' '
	}
	volume[881] = 1

	copy(at(17), "\x00CD001\x01EL TORITO SPECIFICATION")
	binary.LittleEndian.PutUint32(at(17)[71:], catalogAt)
	copy(at(18), "\xffCD001\x01")

	catalog := at(catalogAt)
	catalog[0] = 1 // validation
	copy(catalog[30:], "\x55\xaa")
	binary.LittleEndian.PutUint16(catalog[28:], -checksum(catalog[:32]))
	bootEntry(catalog[32:], hardDisk, diskAt, 1)
	copy(catalog[64:], []byte{0x91, 0xef, 1, 0}) // the final section, for UEFI
	bootEntry(catalog[96:], noEmulation, diskAt+partitionBegin/isoBlock, 0)

	directory(at(rootAt), 0)
	directory(at(rootAt)[34:], 1)
	return head
}

func bootEntry(e []byte, media byte, block uint32, sectors uint16) {
	e[0], e[1] = 0x88, media
	if media == hardDisk {
		e[4] = 0xef // as in the partition table
	}
	binary.LittleEndian.PutUint16(e[6:], sectors)
	binary.LittleEndian.PutUint32(e[8:], block)
}

func checksum(p []byte) (sum uint16) {
	for i := 0; i < len(p); i += 2 {
		sum += binary.LittleEndian.Uint16(p[i:])
	}
	return sum
}

// directory writes an entry of the root directory: itself (name 0) or its parent (1).
func directory(p []byte, name byte) {
	p[0], p[25], p[32], p[33] = 34, 2, 1, name
	both32(p[2:], rootAt)
	both32(p[10:], isoBlock)
	copy(p[18:], []byte{100, 1, 1, 0, 0, 0, 0})
	both16(p[28:], 1)
}

// both32 and both16 write a number in both byte orders.
func both32(p []byte, n uint32) {
	binary.LittleEndian.PutUint32(p, n)
	binary.BigEndian.PutUint32(p[4:], n)
}

func both16(p []byte, n uint16) {
	binary.LittleEndian.PutUint16(p, n)
	binary.BigEndian.PutUint16(p[2:], n)
}
