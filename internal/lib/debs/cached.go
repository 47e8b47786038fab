package debs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Cached returns a directory in the user's cache with the unpacked packages. It downloads them
// only once and never updates them, so it suits tests and demos. The directory must not be modified.
func Cached(ctx context.Context, arch string, packages ...string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256([]byte(strings.Join(packages, " ")))
	dir := filepath.Join(cache, "berth-guests", fmt.Sprintf("debs-%s-%x", arch, sum[:6]))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return "", err
	}
	part, err := os.MkdirTemp(filepath.Dir(dir), "part-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(part)
	if err := Unpack(ctx, arch, part, packages...); err != nil {
		return "", err
	}
	if err := os.Rename(part, dir); err != nil && !os.IsExist(err) { // another process was faster
		return "", err
	}
	return dir, nil
}

// BootPackages lists the packages from which a bare-metal boot directory is built, without firmware.
func BootPackages(arch string) []string {
	packages := []string{"linux-image-" + arch, "busybox-static", "pci.ids", "grub-efi-" + arch + "-bin"}
	if arch == "amd64" {
		packages = append(packages, "ipxe", "isolinux", "syslinux-common")
	}
	return packages
}
