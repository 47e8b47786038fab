// Package debs downloads Debian packages and unpacks them into a directory. It uses the host's
// mirrors and keys with private apt state, so it needs no root, runs no package scripts and works
// for any architecture. The ramdisk builder, the image builder and test guests use it.
package debs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/internal/lib/distro"
)

// Unpack extracts packages into dir, without their dependencies. A kernel metapackage such as
// linux-image-amd64 resolves to the kernel package that it depends on.
func Unpack(ctx context.Context, arch, dir string, packages ...string) error {
	return With(ctx, arch, dir, func(a *Apt) error { return a.Unpack(ctx, packages...) })
}

// Apt runs apt with a private state directory and up-to-date package lists.
type Apt struct {
	target, work string
	options      []string
}

// With creates an Apt that unpacks into dir, passes it to use, and then removes the Apt's state.
// The names are Debian's, so only a Debian host uses its own sources.
func With(ctx context.Context, arch, dir string, use func(*Apt) error) error {
	return with(ctx, distro.Local().Family, arch, dir, use)
}

// foreignRelease is the release that hosts of other distributions download from. Their copies of Debian's
// archive keys may be too old for a later one.
const foreignRelease = "bookworm"

func with(ctx context.Context, host distro.Family, arch, dir string, use func(*Apt) error) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	work := filepath.Join(dir, "apt")
	defer os.RemoveAll(work)
	a, err := newApt(arch, work)
	if err == nil && host != distro.Debian {
		err = a.useRelease(ctx, foreignRelease, "main non-free-firmware")
	}
	if err != nil {
		return err
	}
	a.target = dir
	if _, err := a.apt(ctx, "apt-get", "update", "--error-on=any"); err != nil {
		return err
	}
	return use(a)
}

// newApt creates the private state below work, which must be absolute.
func newApt(arch, work string) (*Apt, error) {
	for _, d := range []string{"state/lists/partial", "cache/archives/partial"} {
		if err := os.MkdirAll(filepath.Join(work, d), 0o755); err != nil {
			return nil, err
		}
	}
	if err := os.WriteFile(filepath.Join(work, "status"), nil, 0o644); err != nil {
		return nil, err
	}
	return &Apt{work: work, options: []string{
		"-o", "APT::Architecture=" + arch, "-o", "APT::Architectures=" + arch, "-o", "APT::Sandbox::User=",
		"-o", "Dir::State=" + filepath.Join(work, "state"), "-o", "Dir::State::status=" + filepath.Join(work, "status"),
		"-o", "Dir::Cache=" + filepath.Join(work, "cache"), "-o", "Acquire::Languages=none", "-q",
	}}, nil
}

// Has reports whether a package can be downloaded.
func (a *Apt) Has(ctx context.Context, name string) bool {
	out, err := a.apt(ctx, "apt-get", "download", "--print-uris", "--", name)
	return err == nil && out != ""
}

// Unpack is like the function Unpack.
func (a *Apt) Unpack(ctx context.Context, packages ...string) error {
	packages = slices.Clone(packages)
	for i, p := range packages {
		if !strings.HasPrefix(p, "linux-image-") {
			continue
		}
		out, err := a.apt(ctx, "apt-cache", "depends", p)
		if err != nil {
			return err
		}
		if _, after, ok := strings.Cut(out, "Depends: linux-image-"); ok {
			version, _, _ := strings.Cut(after, "\n")
			packages[i] = "linux-image-" + strings.TrimSpace(version)
		}
	}
	if _, err := a.apt(ctx, "apt-get", append([]string{"download", "--"}, packages...)...); err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(a.work, "*.deb"))
	if err != nil || len(files) != len(packages) {
		return fmt.Errorf("apt-get downloaded %d of %d packages", len(files), len(packages))
	}
	for _, file := range files {
		if _, err := a.run(ctx, "dpkg", "-x", file, a.target); err != nil {
			return err
		}
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	return nil
}

func (a *Apt) apt(ctx context.Context, program string, args ...string) (string, error) {
	return a.run(ctx, program, slices.Concat(a.options, args)...)
}

// run returns a program's output. An error includes the end of its standard error.
func (a *Apt) run(ctx context.Context, program string, args ...string) (string, error) {
	var stdout bytes.Buffer
	if err := runIn(ctx, a.work, &stdout, program, args...); err != nil {
		return "", err
	}
	return stdout.String(), nil
}

func runIn(ctx context.Context, dir string, stdout io.Writer, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "LC_ALL=C")
	var stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = stdout, &stderr
	cmd.WaitDelay = 5 * time.Second // apt's download processes may outlive a cancelled apt-get
	err := cmd.Run()
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("%s is not installed", program)
	}
	if err != nil {
		text := strings.TrimSpace(stderr.String())
		for len(text) > 400 && strings.Contains(text, "\n") {
			_, text, _ = strings.Cut(text, "\n")
		}
		return fmt.Errorf("%s: %w: %.400s", program, err, text)
	}
	return nil
}
