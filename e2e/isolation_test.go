package e2e

import (
	"path/filepath"
	"runtime"
	"testing"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestNetworkIsolation runs tenants' workloads against canaries. The quick tier tries only containers and exec
// tasks in their default mode, on one host without OVN.
//
// area: network
func TestNetworkIsolation(t *testing.T) {
	needCloud(t, labPrograms...)
	netnstest.NeedCNI(t)
	t.Setenv("CLOUDLAB_STORAGE", "1")
	t.Setenv("CLOUDLAB_HOSTS", suite.Size("1", "2"))
	if !suite.IsFull() {
		runInLab(t, "testdata/cloud/isolation.sh")
		return
	}
	disk := filepath.Join(t.TempDir(), "guest.img")
	const probe = "until wget -q http://203.0.113.2:8000/probes.sh; do sleep 1; done; sh probes.sh"
	if err := guest.For(t, runtime.GOARCH).Disk(t.Context(), disk, "net", probe); err != nil {
		t.Fatal(err)
	}
	runInLab(t, "testdata/cloud/isolation.sh", disk)
}
