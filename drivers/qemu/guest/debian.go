package guest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// debianPackages lists the packages of a typical cloud image: systemd, cloud-init, the guest agent
// and sshd.
const debianPackages = "systemd-sysv,udev,dbus,linux-image-cloud-%s,initramfs-tools,cloud-init,qemu-guest-agent,openssh-server,iproute2,netplan.io,e2fsprogs,sudo"

// debianLayout is part of the cache key. Change it when the image changes.
const debianLayout = "1"

// debianRoot is the size of the sparse root file system.
const debianRoot = 2 << 30

// ErrNotBuilt is returned by FindDebian if the image does not exist.
var ErrNotBuilt = errors.New("the image has not been built: run make test-guests, which takes a few minutes")

// DebianFor returns the Debian image for this host's architecture. It skips the test if the image
// has not been built.
func DebianFor(t testing.TB) string {
	t.Helper()
	path, err := FindDebian()
	if err != nil {
		t.Skipf("no Debian with cloud-init to boot: %v", err)
	}
	return path
}

// FindDebian returns the path of the cached Debian image, which must not be modified.
func FindDebian() (string, error) {
	caches, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("finding the cache directory: %w", err)
	}
	path := filepath.Join(caches, "berth-guests", "debian-"+runtime.GOARCH+"-"+debianLayout, "debian.qcow2")
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return path, ErrNotBuilt
	} else if err != nil {
		return "", err
	}
	return path, nil
}

// BuildDebian builds the image unless it is cached. It takes minutes, and needs root and
// mmdebstrap.
func BuildDebian(ctx context.Context) (string, error) {
	path, err := FindDebian()
	if !errors.Is(err, ErrNotBuilt) {
		return path, err
	}
	if err := os.MkdirAll(filepath.Dir(filepath.Dir(path)), 0o755); err != nil {
		return "", err
	}
	return path, buildOnce(filepath.Dir(path), func(part string) error { return buildDebian(ctx, part) })
}

func buildDebian(ctx context.Context, dir string) error {
	root := filepath.Join(dir, "root")
	defer os.RemoveAll(root)
	_, err := run(ctx, dir, "mmdebstrap", "--quiet", "--variant=minbase", "--format=directory",
		"--include="+fmt.Sprintf(debianPackages, runtime.GOARCH), `--aptopt=APT::Install-Recommends "false"`,
		"--dpkgopt=path-exclude=/usr/share/doc/*", "--dpkgopt=path-exclude=/usr/share/man/*", "--dpkgopt=path-exclude=/usr/share/locale/*",
		"--customize-hook=echo LABEL=root / ext4 defaults 0 1 > \"$1\"/etc/fstab",
		"--customize-hook=echo locale: C.UTF-8 > \"$1\"/etc/cloud/cloud.cfg.d/90_locale.cfg", // the only installed locale
		"bookworm", root)
	if err != nil {
		return err
	}
	boot := func(name string) string {
		found, _ := filepath.Glob(filepath.Join(root, "boot", name+"-*"))
		return strings.Join(found, " ") // there is exactly one
	}
	g := &Guest{Arch: runtime.GOARCH, Kernel: boot("vmlinuz"), Initrd: boot("initrd.img"), dir: dir}
	raw := filepath.Join(dir, "debian.img")
	defer os.Remove(raw)
	if err := g.writeDebianDisk(ctx, raw, root); err != nil {
		return err
	}
	_, err = run(ctx, dir, "qemu-img", "convert", "-O", "qcow2", raw, filepath.Join(dir, "debian.qcow2")) // a quarter of the size
	return err
}

// writeDebianDisk writes a disk with a boot partition and a root partition.
func (g *Guest) writeDebianDisk(ctx context.Context, path, root string) error {
	scratch, err := os.MkdirTemp(g.dir, "boot-") // the boot loaders expect these file names
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	bootGuest := &Guest{Arch: g.Arch, Kernel: filepath.Join(scratch, "vmlinuz"), Initrd: filepath.Join(scratch, "initrd"), dir: g.dir}
	if err := errors.Join(os.Link(g.Kernel, bootGuest.Kernel), os.Link(g.Initrd, bootGuest.Initrd)); err != nil {
		return err
	}
	tools, err := bootGuest.tools(ctx)
	if err != nil {
		return err
	}
	if err := bootGuest.writeDisk(ctx, tools, path, bootGuest.Cmdline()+" root=LABEL=root rw"); err != nil {
		return err
	}
	return g.AddRoot(ctx, path, root, debianRoot)
}

// AddRoot appends a second partition of size bytes to an image from Disk. It holds an ext4 file
// system with the label "root" and the contents of the directory root. Both paths must be absolute.
func (g *Guest) AddRoot(ctx context.Context, path, root string, size int64) error {
	const begin = partitionBegin + partitionSize
	if err := os.Truncate(path, begin+size); err != nil {
		return err
	}
	if _, err := run(ctx, g.dir, "mke2fs", "-q", "-t", "ext4", "-L", "root", "-d", root, "-E", fmt.Sprintf("offset=%d", begin), path, fmt.Sprintf("%dk", size>>10)); err != nil {
		return err
	}
	return addPartition(path, begin/sector, uint32(size/sector))
}

// addPartition writes the second entry of the partition table: a Linux file system.
func addPartition(path string, first, sectors uint32) error {
	entry := []byte{0, 0xfe, 0xff, 0xff, 0x83, 0xfe, 0xff, 0xff}
	entry = binary.LittleEndian.AppendUint32(entry, first)
	entry = binary.LittleEndian.AppendUint32(entry, sectors)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(entry, 446+16)
	return errors.Join(err, f.Close())
}
