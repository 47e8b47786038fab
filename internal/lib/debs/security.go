package debs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ErrNoSecurity is returned by SecurityVersions on a host whose mirrors of the release lack the security archive.
var ErrNoSecurity = errors.New("the apt sources have no security archive")

// SecurityVersions returns the newest version of each package in a release's security archive. It uses
// the same mirrors as Closure.Download, and stores its state below the absolute path work.
func SecurityVersions(ctx context.Context, release, arch, work string) (map[string]string, error) {
	a, err := newApt(arch, work)
	if err != nil {
		return nil, err
	}
	sources := slices.DeleteFunc(mirrors(ctx, work, release), func(source string) bool { return !strings.HasSuffix(source, "-security") })
	if len(sources) == 0 {
		return nil, ErrNoSecurity
	}
	if err := a.useSources(sources, "main"); err != nil {
		return nil, err
	}
	if _, err := a.apt(ctx, "apt-get", "update", "--error-on=any"); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMirror, err)
	}
	index, err := a.apt(ctx, "apt-cache", "dumpavail")
	versions := Versions(index)
	if err == nil && len(versions) == 0 {
		err = fmt.Errorf("%w: the security archive lists no packages for %s", ErrMirror, arch)
	}
	return versions, err
}

// Versions returns the version of each package in an index or in dpkg's database.
func Versions(control string) map[string]string {
	versions := map[string]string{}
	for paragraph := range strings.SplitSeq(control, "\n\n") {
		var name, version string
		for line := range strings.Lines(paragraph) {
			switch field, value, _ := strings.Cut(line, ":"); field {
			case "Package":
				name = strings.TrimSpace(value)
			case "Version":
				version = strings.TrimSpace(value)
			}
		}
		if name != "" && version != "" {
			versions[strings.Clone(name)] = strings.Clone(version) // control is large
		}
	}
	return versions
}
