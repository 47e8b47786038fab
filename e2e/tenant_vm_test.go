package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/berthd/berth/drivers/qemu/guest"
	"github.com/berthd/berth/internal/testkit/suite"
)

// TestTenantVM runs testdata/tenant/vm.sh on two hosts of the cloud lab.
func TestTenantVM(t *testing.T) {
	suite.Full(t)
	if why := unable(); why != "" {
		t.Skip(why)
	}
	for _, program := range []string{"ovn-controller", "ovn-northd", "qemu-system-x86_64", "busybox", "ethtool"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
	}
	g, err := guest.Build(t.Context(), runtime.GOARCH)
	if err != nil {
		t.Skipf("cannot build a guest: %v", err)
	}
	cmd := exec.CommandContext(t.Context(), "cloudlab/cloudlab", "run", "testdata/tenant/vm.sh", g.Kernel, g.Initrd)
	cmd.Env = append(os.Environ(), "CLOUDLAB_HOSTS=2", "BERTH_BINARY="+filepath.Join(bin, "berth"))
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Run(); err != nil {
		t.Fatal(err)
	}
}
