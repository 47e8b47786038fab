package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// TestStoredData starts the daemons on the data that each release has written.
func TestStoredData(t *testing.T) { checkFixtures(t, "check.sh", "*.tar.gz") }

// TestStoredDataOfDisks does the same with each release's sticky disks and disks on shared storage.
func TestStoredDataOfDisks(t *testing.T) {
	suite.Full(t)
	checkFixtures(t, "check_disks.sh", "disks/*.tar.gz")
}

func checkFixtures(t *testing.T, script, pattern string) {
	if why := unable(); why != "" {
		t.Skip(why)
	}
	for _, program := range []string{"qemu-img", "qemu-system-x86_64", "restic", "ip", "pgrep"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(program + " is not installed")
		}
	}
	fixtures, err := filepath.Glob("testdata/stored/" + pattern)
	if err != nil || len(fixtures) < int(berthv1.FeatureLevel())-1 {
		t.Fatalf("want a fixture for each earlier feature level, got %v: %v", fixtures, err)
	}
	for _, fixture := range fixtures {
		t.Run(strings.TrimSuffix(filepath.Base(fixture), ".tar.gz"), func(t *testing.T) {
			t.Parallel()
			out, err := exec.CommandContext(t.Context(), "testdata/stored/"+script, filepath.Join(bin, "berth"), fixture).CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		})
	}
}
