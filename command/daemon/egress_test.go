package daemon

import (
	"fmt"
	"os"
	"testing"

	"github.com/berthd/berth/command/config"
)

func TestEgressPolicy(t *testing.T) {
	const secured = "keys_file = \"/keys\"\n"
	for settings, want := range map[string]string{
		``:                         "[/] []",
		`fetch { host_dirs = [] }`: "[] []",
		secured:                    "[] []",
		secured + `fetch { host_dirs = ["/srv"] }`:                 "[/srv] []",
		`fetch { allow_addresses = ["169.254.7.7", "fe80::/64"] }`: "[/] [169.254.7.7/32 fe80::/64]",
	} {
		file := t.TempDir() + "/agent.hcl"
		os.WriteFile(file, []byte("agent {\n"+settings+"\n}\n"), 0o644)
		cfg, err := config.Load([]string{file}, func(string) string { return "" })
		if err != nil {
			t.Fatal(err)
		}
		if p := configuredEgress(cfg); fmt.Sprint(p.HostDirs, p.AllowAddresses) != want {
			t.Errorf("%s: got %+v, want %s", settings, p, want)
		}
	}
}
