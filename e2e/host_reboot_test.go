package e2e

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestCleanReboot shuts a host down and boots it again, and restarts its containerd.
func TestCleanReboot(t *testing.T) {
	suite.Full(t)
	needCloud(t, append(labPrograms, "iptables", "qemu-storage-daemon", "mkfs.ext4")...)
	t.Setenv("CLOUDLAB_HOSTS", "1")
	runInLab(t, "testdata/cloud/reboot.sh")
}
