package debimage

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/klauspost/compress/zstd"
	debversion "github.com/knqyf263/go-deb-version"

	"github.com/berthd/berth/internal/lib/debs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	statusFile = "var/lib/dpkg/status"
	maxStatus  = 16 << 20
)

// Versions maps the names of Debian packages to their versions.
type Versions map[string]string

// SecurityVersions downloads the list of the packages in the security archive of a Debian release.
func SecurityVersions(ctx context.Context, release, arch string) (Versions, error) {
	work, err := os.MkdirTemp("", "berth-security-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	return debs.SecurityVersions(ctx, release, arch, work)
}

// Installed returns the packages in a layer. Users can replace a built image, so the layer is not trusted.
func Installed(layer io.Reader) (installed Versions, _ error) {
	zr, err := zstd.NewReader(layer, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(64<<20))
	if err != nil {
		return nil, err
	}
	defer zr.Close()
	err = eachEntry(io.LimitReader(zr, 2*maxUnpacked), func(h *tar.Header, content io.Reader) error {
		if h.Name != statusFile || h.Size > maxStatus {
			return nil
		}
		status, err := io.ReadAll(content)
		installed = debs.Versions(string(status))
		return err
	})
	if err == nil && len(installed) == 0 {
		err = errors.New("the image has no list of packages")
	}
	return installed, err
}

// Updates returns the packages of which available has a newer version, by name.
func (v Versions) Updates(available Versions) (updates []*berthv1.PackageUpdate) {
	for _, name := range slices.Sorted(maps.Keys(v)) {
		installed, err := debversion.NewVersion(v[name])
		if newer, absent := debversion.NewVersion(available[name]); err == nil && absent == nil && newer.GreaterThan(installed) {
			updates = append(updates, &berthv1.PackageUpdate{Name: name, Installed: v[name], Available: available[name]})
		}
	}
	return updates
}
