package e2e

import (
	"os"
	"os/exec"
	"testing"

	"github.com/berthd/berth/internal/testkit/suite"
)

// TestSites connects a lab to BIRD and to a hand-configured strongSwan, translates with tayga, and serves a machine.
func TestSites(t *testing.T) {
	suite.Full(t)
	programs := map[string][]string{
		"bgp": {"gobgpd", "bird", "haproxy"}, "vpn": {"charon-systemd", "swanctl"}, "nat64": {"tayga"},
		"failover": {"tayga"}, "machine": {"qemu-system-x86_64"},
	}
	overlap(t, scriptNames("testdata/cloud/sites_", ".sh"), func(t *testing.T, name string) {
		needCloud(t, append(programs[name], labPrograms...)...)
		tools := t.TempDir()
		if name == "machine" {
			buildTool(t, tools, "metallab")
		} else {
			buildTool(t, tools, "datagram")
		}
		runLabScript(t, "testdata/cloud/sites_"+name+".sh", tools)
	})
}

// buildTool builds a program of this directory into dir, and returns its path.
func buildTool(t *testing.T, dir, name string) string {
	t.Helper()
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", dir, "./"+name)
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return dir + "/" + name
}
