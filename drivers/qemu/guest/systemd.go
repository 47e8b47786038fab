package guest

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// systemdPackages lists the Debian packages needed to host VMs. The image boots the minimal test
// guest's kernel.
const systemdPackages = "systemd-sysv,mount,qemu-system-x86,qemu-utils,swtpm,apparmor"

// SystemdRoot returns a raw ext4 image of a Debian system with systemd, QEMU, swtpm and
// AppArmor, for tests that need a host with cgroup v2. The first call builds it, which takes
// minutes. The image belongs to the cache and must not be modified.
func (g *Guest) SystemdRoot(t testing.TB) string {
	t.Helper()
	if _, err := exec.LookPath("mmdebstrap"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs root and mmdebstrap to build a systemd guest")
	}
	dir := filepath.Join(filepath.Dir(g.dir), "systemd-"+g.Arch+"-1")
	if err := buildOnce(dir, func(part string) error { return buildSystemdRoot(t.Context(), part) }); err != nil {
		t.Skipf("cannot build the systemd guest: %v", err)
	}
	return filepath.Join(dir, "root.img")
}

func buildSystemdRoot(ctx context.Context, dir string) error {
	root := filepath.Join(dir, "root")
	_, err := run(ctx, dir, "mmdebstrap", "--quiet", "--variant=essential", "--format=directory", "--include="+systemdPackages,
		"--dpkgopt=path-exclude=/usr/share/doc/*", "--dpkgopt=path-exclude=/usr/share/man/*", "--dpkgopt=path-exclude=/usr/share/locale/*",
		"--dpkgopt=force-unsafe-io", "bookworm", root)
	if err != nil {
		return err
	}
	_, err = run(ctx, dir, "mke2fs", "-q", "-t", "ext4", "-d", root, "root.img", "8G")
	return errors.Join(err, os.RemoveAll(root))
}
