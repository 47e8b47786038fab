package hostsetup

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/distro"
)

// host is the system that is set up. Its programs are those in PATH.
type host struct {
	distro.Release
	root string // the directory below which its files are
	uid  int
	log  io.Writer // receives the output of the programs
}

func (h *host) path(file string) string { return filepath.Join(h.root, file) }

func (h *host) exists(file string) bool {
	_, err := os.Stat(h.path(file))
	return err == nil
}

// booted reports whether systemd runs this system. Otherwise it may be an image that is being built,
// whose kernel belongs to another system.
func (h *host) booted() bool { return h.exists("/run/systemd/system") }

// systemctl reports whether a query succeeds.
func (h *host) systemctl(ctx context.Context, query, unit string) bool {
	return exec.CommandContext(ctx, "systemctl", query, "--quiet", unit).Run() == nil && (query != "is-active" || h.booted())
}

// run runs a program to its end. An interrupted package manager would leave packages half configured.
func (h *host) run(ctx context.Context, program string, args ...string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), program, args...)
	// needrestart would restart unrelated services on Ubuntu.
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1")
	cmd.Stdout, cmd.Stderr = h.log, h.log
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w", program, args[0], err)
	}
	return nil
}

// installed returns a function that reports whether a package is installed. A package that provides
// it counts: installing containerd next to Docker's containerd.io would remove Docker.
func (h *host) installed(ctx context.Context) (func(name string) bool, error) {
	if h.Family == distro.RHEL {
		_, err := exec.LookPath("rpm")
		return func(name string) bool {
			return exec.CommandContext(ctx, "rpm", "--quiet", "-q", "--whatprovides", name).Run() == nil ||
				exec.CommandContext(ctx, "rpm", "--quiet", "-q", name).Run() == nil
		}, err
	}
	out, err := exec.CommandContext(ctx, "dpkg-query", "-W", "-f", `${db:Status-Status},${Package},${Provides}\n`).Output()
	if err != nil {
		return nil, fmt.Errorf("dpkg-query: %w", err)
	}
	names := map[string]bool{}
	for line := range strings.Lines(string(out)) {
		if status, list, _ := strings.Cut(line, ","); status == "installed" || strings.HasPrefix(status, "triggers-") {
			for item := range strings.SplitSeq(list, ",") {
				name, _, _ := strings.Cut(strings.TrimSpace(item), " ") // a version may follow
				names[name] = true
			}
		}
	}
	return func(name string) bool { return names[name] }, nil
}

func (h *host) install(ctx context.Context, packages []string) error {
	if h.Family == distro.RHEL {
		return h.run(ctx, "dnf", append([]string{"install", "-y", "--setopt=strict=0", "--setopt=install_weak_deps=False"}, packages...)...)
	}
	if err := h.run(ctx, "apt-get", "update", "-q"); err != nil { // one broken source must not block the others
		fmt.Fprintf(h.log, "Continuing with the package lists that the host has: %v\n", err)
	}
	return h.run(ctx, "apt-get", append([]string{
		"install", "-q", "-y", "--no-install-recommends", "--no-remove", "-o", "DPkg::Lock::Timeout=300", "-o", "Dpkg::Options::=--force-confold",
	}, packages...)...)
}

// absent returns the lines that a file lacks.
func (h *host) absent(file string, lines []string) []string {
	text, _ := os.ReadFile(h.path(file)) // addLines reports an unreadable file
	have := strings.Split(string(text), "\n")
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(have, line) })
}

// addLines appends lines to a file, which it creates if necessary.
func (h *host) addLines(file string, lines []string) error {
	old, err := os.ReadFile(h.path(file))
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	text := string(old)
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	for _, line := range h.absent(file, append([]string{"# Added by berth host setup."}, lines...)) {
		text += line + "\n"
	}
	if err := os.MkdirAll(filepath.Dir(h.path(file)), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(h.path(file), []byte(text), 0o644, atomicfile.SyncDir)
}
