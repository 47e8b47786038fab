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
	"strconv"
	"strings"
)

const keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"

// Errors of Closure.Download that callers explain to users.
var (
	ErrNoTools    = errors.New("apt-get, dpkg-deb or Debian's archive keys are missing")
	ErrMirror     = errors.New("cannot read the Debian mirror")
	ErrUnresolved = errors.New("cannot install the packages")
)

// Closure is a set of packages with their dependencies, from the component main of one Debian release.
type Closure struct {
	Release, Arch string
	Packages      []string
	// MaxBytes limits the size of the download.
	MaxBytes int64
	// Progress receives the number of packages and the downloaded percentage.
	Progress func(packages, percent int)
}

// Download returns the sorted paths of the package files, which it stores below the absolute path work.
// It uses the host's mirrors of the release, or else Debian's own, and ignores the host's other sources.
func (c Closure) Download(ctx context.Context, work string) ([]string, error) {
	a, err := newApt(c.Arch, work)
	if err == nil {
		err = a.useRelease(ctx, c.Release, "main")
	}
	if err != nil {
		return nil, err
	}
	if _, err := a.apt(ctx, "apt-get", "update", "--error-on=any"); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMirror, err)
	}
	install := func(options ...string) []string {
		return slices.Concat(a.options, []string{"install", "--yes", "--no-install-recommends", "-qq"}, options, []string{"--"}, c.Packages)
	}
	uris, err := a.run(ctx, "apt-get", install("--print-uris")...)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnresolved, err)
	}
	count, size := 0, int64(0)
	for line := range strings.Lines(uris) { // 'URI' FILE SIZE HASH
		if fields := strings.Fields(line); len(fields) >= 3 && strings.HasPrefix(line, "'") {
			n, _ := strconv.ParseInt(fields[2], 10, 64)
			count, size = count+1, size+n
		}
	}
	if size > c.MaxBytes {
		return nil, fmt.Errorf("%w: the download has %d MiB, and the limit is %d MiB", ErrUnresolved, size>>20, c.MaxBytes>>20)
	}
	status := &downloadStatus{report: func(percent int) { c.Progress(count, percent) }}
	if err := runIn(ctx, work, status, "apt-get", install("--download-only", "-o", "APT::Status-Fd=1")...); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMirror, err)
	}
	files, err := filepath.Glob(filepath.Join(work, "cache/archives/*.deb"))
	if err != nil || len(files) != count {
		return nil, fmt.Errorf("%w: apt-get downloaded %d of %d packages", ErrMirror, len(files), count)
	}
	return files, nil
}

// aptConfig keeps the host's proxy settings, but not its hooks, pins or additional indexes.
const aptConfig = `#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
#clear AptCli::Hooks;
#clear APT::Default-Release;
#clear Acquire::IndexTargets::deb::DEP-11;
#clear Acquire::IndexTargets::deb::Contents-deb;
APT::Cmd::Pattern-Only "true";
Acquire::Retries "2";
Acquire::http::Timeout "30";
Debug::NoLocking "true";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Etc::Preferences "/dev/null";
`

// useRelease replaces the host's sources with components of a Debian release.
func (a *Apt) useRelease(ctx context.Context, release, components string) error {
	return a.useSources(mirrors(ctx, a.work, release), components)
}

// useSources replaces the host's sources with components of each "URI SUITE".
func (a *Apt) useSources(suites []string, components string) error {
	_, noApt := exec.LookPath("apt-get")
	_, noDpkg := exec.LookPath("dpkg-deb")
	if _, noKeys := os.Stat(keyring); noApt != nil || noDpkg != nil || noKeys != nil {
		return ErrNoTools
	}
	work := a.work
	config, sources, empty := filepath.Join(work, "apt.conf"), filepath.Join(work, "sources.list"), filepath.Join(work, "empty")
	a.options = slices.Concat([]string{"-c", config}, a.options,
		[]string{"-o", "Dir::Etc::SourceList=" + sources, "-o", "Dir::Etc::SourceParts=" + empty, "-o", "Dir::Etc::PreferencesParts=" + empty})
	var list strings.Builder
	for _, source := range suites {
		fmt.Fprintf(&list, "deb [signed-by=%s] %s %s\n", keyring, source, components)
	}
	return errors.Join(os.Mkdir(empty, 0o755), os.WriteFile(config, []byte(aptConfig), 0o600), os.WriteFile(sources, []byte(list.String()), 0o600))
}

// mirrors returns "URI SUITE" for each of the host's sources of a release. The origin of a source is
// known only if the host has downloaded its index.
func mirrors(ctx context.Context, dir, release string) []string {
	for _, filter := range []string{"Origin: Debian", "--no-release-info"} {
		var out bytes.Buffer
		_ = runIn(ctx, dir, &out, "apt-get", "indextargets", "--format", "$(REPO_URI) $(RELEASE)", "Created-By: Packages", "Component: main", filter) // Debian's mirror is the fallback
		var found []string
		for line := range strings.Lines(out.String()) {
			if f := strings.Fields(line); len(f) == 2 && slices.Contains([]string{release, release + "-updates", release + "-security"}, f[1]) {
				found = append(found, f[0]+" "+f[1])
			}
		}
		if slices.Sort(found); len(found) > 0 {
			return slices.Compact(found)
		}
	}
	return []string{"http://deb.debian.org/debian " + release, "http://deb.debian.org/debian-security " + release + "-security"}
}

// downloadStatus reads apt's status lines, "dlstatus:ITEM:PERCENT:TEXT".
type downloadStatus struct {
	rest   []byte
	report func(percent int)
}

func (s *downloadStatus) Write(p []byte) (int, error) {
	lines := bytes.Split(append(s.rest, p...), []byte("\n"))
	s.rest = lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		if f := strings.Split(string(line), ":"); len(f) > 2 && f[0] == "dlstatus" {
			if percent, err := strconv.ParseFloat(f[2], 64); err == nil {
				s.report(int(percent))
			}
		}
	}
	return len(p), nil
}

// Part selects one of the two archives in a package file.
type Part string

// The parts of a package.
const (
	Control Part = "--ctrl-tarfile"
	Files   Part = "--fsys-tarfile"
)

// Read passes a part of a package file to read, as an uncompressed tar archive.
func Read(ctx context.Context, file string, part Part, read func(io.Reader) error) error {
	r, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(runIn(ctx, filepath.Dir(file), w, "dpkg-deb", string(part), file))
	}()
	err := read(r)
	if err == nil {
		_, err = io.Copy(io.Discard, r) // returns the error of dpkg-deb
	}
	r.Close()
	<-done
	return err
}
