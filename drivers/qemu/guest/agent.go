package guest

import (
	"bytes"
	"context"
	"debug/elf"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/lib/debs"
)

// agentPackages are qemu-guest-agent and the libraries that it is linked with.
var agentPackages = []string{
	"qemu-guest-agent", "libc6", "libglib2.0-0", "libnuma1", "libpcre2-8-0", "libudev1", "liburing2",
}

// WithAgent returns the guest with qemu-guest-agent, which the command "agent" starts. It skips
// the test if the guest cannot be built.
func (g *Guest) WithAgent(t testing.TB) *Guest {
	t.Helper()
	extended, err := g.extend(t.Context(), "agent", agentPackages, addAgent)
	if err != nil {
		t.Skipf("no guest with an agent: %v", err)
	}
	return extended
}

// addFunc adds files from the unpacked packages to an archive. found holds the libraries that the archive has.
type addFunc func(a *archive, packages string, found map[string]bool) error

func addAgent(a *archive, packages string, found map[string]bool) error {
	return a.program("bin/qemu-ga", filepath.Join(packages, "usr", "sbin", "qemu-ga"), packages, found)
}

// extend returns the guest with a second archive after its initramfs. The kernel unpacks both. name is the cache key.
func (g *Guest) extend(ctx context.Context, name string, debian []string, add addFunc) (*Guest, error) {
	extended, dir := *g, filepath.Join(g.dir, name)
	extended.Initrd = filepath.Join(dir, "initrd")
	return &extended, buildOnce(dir, func(part string) error {
		packages := filepath.Join(filepath.Dir(g.dir), g.Arch+"-"+name+"-packages")
		if err := buildOnce(packages, func(part string) error { return debs.Unpack(ctx, g.Arch, part, debian...) }); err != nil {
			return err
		}
		initrd, err := os.ReadFile(g.Initrd)
		if err != nil {
			return err
		}
		out := bytes.NewBuffer(initrd)
		a := &archive{w: out}
		a.dir("lib")
		a.dir("lib64")
		if err := add(a, packages, map[string]bool{}); err != nil {
			return err
		}
		if a.end(); a.err != nil {
			return a.err
		}
		return os.WriteFile(filepath.Join(part, "initrd"), out.Bytes(), 0o644)
	})
}

// program adds a program or library, and the libraries that it is linked with, from packages.
func (a *archive) program(name, path, packages string, found map[string]bool) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	a.file(name, 0o755, content)
	f, err := elf.NewFile(bytes.NewReader(content))
	if err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	libraries, err := f.ImportedLibraries()
	if err != nil {
		return fmt.Errorf("reading %s: %w", path, err)
	}
	for _, lib := range libraries {
		if found[lib] {
			continue
		}
		found[lib] = true
		paths, _ := filepath.Glob(filepath.Join(packages, "lib", "*-linux-gnu", lib))
		usrPaths, _ := filepath.Glob(filepath.Join(packages, "usr", "lib", "*-linux-gnu", lib))
		if paths = append(paths, usrPaths...); len(paths) == 0 {
			return fmt.Errorf("no package has %s", lib)
		}
		libDir := "lib/"
		if strings.HasPrefix(lib, "ld-linux-x86-64") { // programs reference the loader by absolute path
			libDir = "lib64/"
		}
		if err := a.program(libDir+lib, paths[0], packages, found); err != nil {
			return err
		}
	}
	return nil
}
