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

// TestCombinations has a tenant try every kind of workload with every facility.
func TestCombinations(t *testing.T) {
	suite.Full(t)
	needCloud(t, "qemu-img", "qemu-storage-daemon", "haproxy", "restic", "busybox")
	inputs := t.TempDir()
	if err := testimage.Command([]string{"-o", filepath.Join(inputs, "busybox.tar"), "-busybox", "sh"}, io.Discard); err != nil {
		t.Fatal(err)
	}
	// The guest serves its volume, which has its ID and the number of its boots.
	err := guest.For(t, runtime.GOARCH).Disk(t.Context(), filepath.Join(inputs, "vm.img"),
		"net", "boots /dev/vdb", "[ -s /mnt/id ] || cat /proc/sys/kernel/random/uuid >/mnt/id", "sync", "httpd -p 80 -h /mnt")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("BERTH_TEST_INPUTS", inputs)
	runPackTest(t, "testdata/combinations/run.sh")
}
