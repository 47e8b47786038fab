package e2e

import (
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestSites connects a lab to BIRD and to a hand-configured strongSwan, and translates with tayga.
func TestSites(t *testing.T) {
	suite.Full(t)
	for name, programs := range map[string][]string{
		"bgp": {"gobgpd", "bird", "haproxy"}, "vpn": {"charon-systemd", "swanctl"}, "nat64": {"tayga"},
		"failover": {"tayga"},
	} {
		t.Run(name, func(t *testing.T) {
			needCloud(t, append(programs, labPrograms...)...)
			runLabScript(t, "testdata/cloud/sites_"+name+".sh")
		})
	}
}
