package e2e

import "testing"

// TestPeeredClusters runs two clusters with the same subnets. The full suite also cuts the link between them.
func TestPeeredClusters(t *testing.T) {
	needCloud(t, append(labPrograms, "haproxy", "iptables", "openssl")...)
	t.Setenv("CLOUDLAB_HOSTS", "2")
	t.Setenv("CLOUDLAB_EMPTY", "1")
	runLabScript(t, "testdata/cloud/peering.sh")
}
