package config

import (
	"os"
	"slices"
	"testing"
)

func TestPrivatePaths(t *testing.T) {
	dir, c := t.TempDir(), Default()
	if err := os.WriteFile(dir+"/agent.hcl", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.DataDir, c.Agent.KeysFile, c.TLS.KeyFile = "/opt/berth", "/opt/keys/agent", "/etc/ssl/berth.key"
	got := c.PrivatePaths([]string{dir})
	for _, want := range []string{DefaultDir, dir, dir + "/agent.hcl", "/opt/berth", "/opt/keys/agent", "/etc/ssl/berth.key"} {
		if !slices.Contains(got, want) {
			t.Errorf("%s is missing from %q", want, got)
		}
	}
}
