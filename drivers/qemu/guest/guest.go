// Package guest builds tiny Linux guests for tests, the demo, benchmarks and berth cluster check. A guest is Debian's
// cloud kernel and a busybox initramfs, whose init script prints a greeting and runs the commands
// on the kernel command line. It boots in seconds without KVM.
//
// The packages are fetched once with apt into the user's cache; nothing is installed on the host.
// Without apt or a network, Build fails and tests are skipped with that reason. Production code
// never imports this package.
package guest

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/berthd/berth/internal/lib/debs"
)

// Greeting is the line that the guest prints after booting, before it runs its commands. Prompt is
// its shell's prompt.
const (
	Greeting = "Hello from a Berth guest."
	Prompt   = "guest# "
)

// Guest holds the files that a VM boots from. They belong to the cache and must not be modified.
type Guest struct {
	Arch           string // amd64 or arm64
	Kernel, Initrd string
	dir            string // cache directory, also used by Disk
}

//go:embed init.sh
var initScript []byte

// kernels holds the kernel package of each architecture.
var kernels = map[string]string{"amd64": "linux-image-cloud-amd64", "arm64": "linux-image-cloud-arm64"}

// For returns the guest for an architecture. It skips the test if the guest cannot be built.
func For(t testing.TB, arch string) *Guest {
	t.Helper()
	g, err := Build(t.Context(), arch)
	if err != nil {
		t.Skipf("no guest to boot: %v", err)
	}
	return g
}

// Build builds the guest for an architecture unless it is cached.
func Build(ctx context.Context, arch string) (*Guest, error) {
	if kernels[arch] == "" {
		return nil, fmt.Errorf("unsupported guest architecture %q: must be amd64 or arm64", arch)
	}
	caches, err := os.UserCacheDir()
	if err != nil {
		return nil, fmt.Errorf("finding the cache directory: %w", err)
	}
	sum := sha256.Sum256([]byte(string(initScript) + strings.Join(modules, " ") + layout))
	dir := filepath.Join(caches, "berth-guests", arch+"-"+hex.EncodeToString(sum[:6]))
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return nil, err
	}
	g := &Guest{Arch: arch, Kernel: filepath.Join(dir, "vmlinuz"), Initrd: filepath.Join(dir, "initrd"), dir: dir}
	return g, buildOnce(dir, func(part string) error { return g.build(ctx, part) })
}

// layout is part of the cache key. Change it when the same modules and script produce a different
// guest.
const layout = "2"

// buildOnce creates a directory if it does not exist. It is safe across processes.
func buildOnce(dir string, build func(part string) error) error {
	lock, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("waiting for %s: %w", lock.Name(), err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	part, err := os.MkdirTemp(filepath.Dir(dir), "part-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(part)
	if err := os.Chmod(part, 0o755); err != nil { // VMs may run as another user
		return err
	}
	if err := build(part); err != nil {
		return err
	}
	return os.Rename(part, dir)
}

// packagesDir holds the unpacked packages. They are cached separately, because the script changes more often.
func (g *Guest) packagesDir() string { return filepath.Join(filepath.Dir(g.dir), g.Arch+"-packages") }

func (g *Guest) build(ctx context.Context, dir string) error {
	packages := g.packagesDir()
	err := buildOnce(packages, func(part string) error { return debs.Unpack(ctx, g.Arch, part, kernels[g.Arch], "busybox-static") })
	if err != nil {
		return err
	}
	found, err := filepath.Glob(filepath.Join(packages, "boot", "vmlinuz-*"))
	if err != nil || len(found) != 1 {
		return fmt.Errorf("expected one kernel in the kernel package, found %d", len(found))
	}
	if err := os.Link(found[0], filepath.Join(dir, "vmlinuz")); err != nil {
		return err
	}
	version := strings.TrimPrefix(filepath.Base(found[0]), "vmlinuz-")
	return writeInitrd(filepath.Join(dir, "initrd"), packages, version)
}

// Cmdline returns the kernel command line for a guest that runs the given shell commands in order,
// and then a shell on its console. The commands can use the functions of init.sh: tick, hog MIB,
// panic, boots DISK, net and seed. They cannot contain double quotes.
func (g *Guest) Cmdline(commands ...string) string {
	line := "console=ttyS0 quiet no_timer_check" // without KVM, a busy host fails that check and the kernel panics
	if g.Arch == "arm64" {
		line = "console=ttyAMA0 quiet"
	}
	line += " cryptomgr.notests nokaslr mitigations=off" // these shorten an emulated boot
	if len(commands) == 0 {
		return line
	}
	return line + ` -- "` + strings.Join(commands, `" "`) + `"`
}
