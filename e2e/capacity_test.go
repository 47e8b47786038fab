package e2e

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestCapacityOnHosts checks berth capacity and berth sim whatif on three hosts that each run a server.
func TestCapacityOnHosts(t *testing.T) {
	suite.Full(t)
	needCloud(t, append(labPrograms, "qemu-img")...)
	disk := filepath.Join(t.TempDir(), "guest.img")
	if err := guest.For(t, runtime.GOARCH).Disk(t.Context(), disk, "hostname guest"); err != nil {
		t.Fatal(err)
	}
	runLabScript(t, "testdata/capacity/hosts.sh", disk)
}
