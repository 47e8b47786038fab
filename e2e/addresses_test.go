package e2e

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestGrowingNetworks adds blocks, forwards and mirrors, and widens a subnet, while tasks and a VM run.
func TestGrowingNetworks(t *testing.T) {
	suite.Full(t)
	needCloud(t, append(labPrograms, "qemu-img", "python3", "tc")...)
	t.Setenv("CLOUDLAB_HOSTS", "2")
	// The guest requests a page from an address outside its subnet, and counts the datagrams to closed ports.
	const report = `while sleep 2; do timeout 2 wget -qO- http://10.0.1.9:8080/cgi-bin/me; echo datagrams $(grep ^Udp: /proc/net/snmp | tail -1 | cut -d' ' -f3); done`
	disk := filepath.Join(t.TempDir(), "guest.img")
	if err := guest.For(t, runtime.GOARCH).Disk(t.Context(), disk, "hostname db", "net", report); err != nil {
		t.Fatal(err)
	}
	runInLab(t, "testdata/cloud/addresses.sh", disk)
}
