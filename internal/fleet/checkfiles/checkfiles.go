// Package checkfiles locates the guest and the container image that Berth's packages install for a cluster check.
// Each host has those of its own architecture, so the check needs no download.
package checkfiles

import (
	"os"
	"path/filepath"

	"github.com/berthd/berth/internal/lib/program"
)

// The names of the files.
const (
	Kernel = "vmlinuz"
	Initrd = "initrd"
	Image  = "image.tar"
)

// Dir returns the directory that holds the files on this host, or "". That is share/berth/check in an installation,
// and check next to the programs of a build.
func Dir() string {
	for _, dir := range []string{"../share/berth/check", "check"} {
		dir = filepath.Join(program.Dir(), dir)
		if _, err := os.Stat(filepath.Join(dir, Kernel)); err == nil {
			return dir
		}
	}
	return ""
}
