package e2e

import (
	"io"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/testimage"
)

// releaseInputs builds the images for the scripts in testdata/release.
func releaseInputs(t *testing.T) {
	suite.Full(t)
	needCloud(t, "qemu-img", "qemu-storage-daemon", "haproxy", "restic", "busybox", "curl")
	inputs := t.TempDir()
	if err := testimage.Command([]string{"-o", filepath.Join(inputs, "busybox.tar"), "-busybox", "sh"}, io.Discard); err != nil {
		t.Fatal(err)
	}
	g, err := guest.For(t, runtime.GOARCH).WithSSH(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := g.Disk(t.Context(), filepath.Join(inputs, "vm.img"), guest.SSHCommands()...); err != nil {
		t.Fatal(err)
	}
	t.Setenv("BERTH_TEST_INPUTS", inputs)
}

// TestReleaseUpgrade upgrades a cluster of the level 3 release under load.
func TestReleaseUpgrade(t *testing.T) {
	releaseInputs(t)
	released := releases()
	if len(released) < 3 {
		t.Skip("BERTH_RELEASED_BINARIES is not set")
	}
	runPackTest(t, "testdata/release/upgrade.sh", "BERTH_BINARY="+released[2], "BERTH_TEST_UPGRADE="+filepath.Join(bin, "berth"))
}

// TestReleaseSoak checks that an hour of churn does not make the daemons grow.
func TestReleaseSoak(t *testing.T) {
	releaseInputs(t)
	runPackTest(t, "testdata/release/soak.sh")
}
