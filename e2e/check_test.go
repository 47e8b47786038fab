package e2e

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestFleetCheckFaults injects faults into three hosts, which berth cluster check must name.
func TestFleetCheckFaults(t *testing.T) {
	suite.Full(t)
	needCloud(t, append(labPrograms, "qemu-system-x86_64", "restic", "iptables", "tc")...)
	if !isFile(bin + "/check") {
		t.Skip("the check's guest is missing; make check-files builds it")
	}
	runLabScript(t, "testdata/cloud/check.sh")
}
