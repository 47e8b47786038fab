package e2e

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestPeeredClusters runs two clusters with the same subnets, and cuts the link between them.
func TestPeeredClusters(t *testing.T) {
	suite.Full(t)
	needCloud(t, append(labPrograms, "haproxy", "iptables", "openssl")...)
	t.Setenv("CLOUDLAB_HOSTS", "2")
	t.Setenv("CLOUDLAB_EMPTY", "1")
	runLabScript(t, "testdata/cloud/peering.sh")
}
