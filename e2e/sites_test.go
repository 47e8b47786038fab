package e2e

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestSites connects a lab to BIRD and to a hand-configured strongSwan, and translates with tayga.
// Outside the full suite, bgp and vpn run together, and end once they have carried traffic.
func TestSites(t *testing.T) {
	for name, programs := range map[string][]string{
		"bgp": {"gobgpd", "bird", "haproxy"}, "vpn": {"charon-systemd", "swanctl"}, "nat64": {"tayga"},
		"failover": {"tayga"},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "bgp" && name != "vpn" {
				suite.Full(t)
			}
			if !suite.IsFull() {
				t.Parallel()
			}
			needCloud(t, append(programs, labPrograms...)...)
			runLabScript(t, "testdata/cloud/sites_"+name+".sh")
		})
	}
}
