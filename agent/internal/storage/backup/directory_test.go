package backup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
)

// Only a file that does not exist is reported as missing. Other errors keep their cause.
func TestDirectorySizeErrors(t *testing.T) {
	d := &directory{root: t.TempDir()}
	if err := os.Symlink("loop", filepath.Join(d.root, "loop")); err != nil {
		t.Fatal(err)
	}
	_, err := d.size(t.Context(), "absent", "disk.qcow2")
	if !problem.Is(err, problem.NotFound) || !strings.Contains(err.Error(), "backup file disk.qcow2 is missing") {
		t.Errorf("missing file: %v", err)
	}
	_, err = d.size(t.Context(), "loop", "disk.qcow2")
	if !problem.Is(err, problem.Unavailable) || !strings.Contains(err.Error(), unix.ELOOP.Error()) {
		t.Errorf("unreadable file: %v", err)
	}
}
