package e2e

import (
	"runtime"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestImageTenants checks that a tenant can import and clone, and that its disks stay private.
func TestImageTenants(t *testing.T) {
	suite.Full(t)
	if runtime.GOARCH != "amd64" {
		t.Skip("needs amd64")
	}
	needCloud(t, append(labPrograms, "qemu-system-x86_64", "qemu-img")...)
	runLabScript(t, "testdata/cloud/images.sh")
}
