package debs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// NewestKernel returns a directory in the user's cache with the unpacked kernel that a metapackage such as
// linux-image-amd64 selects in a Debian release. Unlike Cached, it reads the mirror's index on every call, and
// replaces a kernel that Debian has superseded. The directory must not be modified.
func NewestKernel(ctx context.Context, release, arch, metapackage string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "berth-guests")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	part, err := os.MkdirTemp(cache, "part-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(part)
	a, err := newApt(arch, filepath.Join(part, "apt"))
	if err == nil {
		err = a.useRelease(ctx, release, "main")
	}
	if err != nil {
		return "", err
	}
	a.target = filepath.Join(part, "kernel")
	if _, err := a.apt(ctx, "apt-get", "update", "--error-on=any"); err != nil {
		return "", fmt.Errorf("%w: %w", ErrMirror, err)
	}
	control, err := a.apt(ctx, "apt-cache", "show", "--no-all-versions", "--", metapackage)
	if err != nil {
		return "", err
	}
	version := Versions(control)[metapackage] // a metapackage has the version of its kernel
	if version == "" {
		return "", fmt.Errorf("the release %s has no package %s", release, metapackage)
	}
	prefix := filepath.Join(cache, release+"_"+metapackage+"_")
	dir := prefix + version
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	if err := a.Unpack(ctx, metapackage); err != nil {
		return "", err
	}
	if err := os.Rename(a.target, dir); err != nil && !os.IsExist(err) { // another process was faster
		return "", err
	}
	cached, _ := filepath.Glob(prefix + "*")
	for _, other := range cached {
		if other != dir {
			_ = os.RemoveAll(other) // a leftover only takes space
		}
	}
	return dir, nil
}
