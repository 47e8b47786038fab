package enroll

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/internal/security/pki"
)

func TestRolesShareAConfigDirectory(t *testing.T) {
	dir := t.TempDir()
	serverData, agentData := filepath.Join(dir, `odd "${name}"`), filepath.Join(dir, "agent")
	save := func(role, keys string, settings map[string]string) {
		h, err := Open(role, dir, settings)
		if err == nil {
			err = h.Save([]byte(keys))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	save(pki.RoleServer, "server", map[string]string{"data_dir": serverData, "server.bootstrap_expect": "1"})
	save(pki.RoleAgent, "first", map[string]string{"data_dir": agentData, "agent.servers": "a:1", "agent.pool": "gpu"})
	save(pki.RoleAgent, "second", map[string]string{"data_dir": agentData, "agent.servers": "a:1,[::1]:2"})

	cfg, err := config.Load([]string{dir}, func(string) string { return "" })
	if err != nil {
		t.Fatal(err)
	}
	if cfg.DataDir != serverData || cfg.Server.BootstrapExpect != 1 || cfg.Agent.Pool != "gpu" || !slices.Equal(cfg.Agent.Servers, []string{"a:1", "[::1]:2"}) {
		t.Errorf("unexpected configuration %+v", cfg)
	}
	for path, want := range map[string]string{cfg.Server.KeysFile: "server", cfg.Agent.KeysFile: "second", cfg.Agent.KeysFile + ".old": "first"} {
		if got, err := os.ReadFile(path); string(got) != want {
			t.Errorf("%s contains %q (%v), want %q", path, got, err, want)
		}
	}
}
