package daemon

import (
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/problem"
)

const (
	exposedServer = "bind = \"192.0.2.1\"\nserver { bootstrap_expect = 1 }\n"
	withKeys      = "bind = \"::\"\nserver {\n  keys_file = \"/keys.json\"\n}\n"
	withTLS       = "bind = \"::\"\ntls {\n  cert_file = \"/c\"\n  key_file = \"/k\"\n}\n"
	gossipKey     = "server { gossip_key = \"MDEyMzQ1Njc4OWFiY2RlZg==\" }\n"
)

// The daemon and the package's preinstall script must agree on every configuration.
func TestUnsecuredServersAreRefused(t *testing.T) {
	example, err := os.ReadFile("../../packaging/berth.d/server.hcl")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		text     string
		enforced bool // by the key file
		exposed  string
	}{
		"loopback":                {text: "server { bootstrap_expect = 1 }"},
		"IPv6 loopback":           {text: "bind = \"::1\"\nserver {}"},
		"network address":         {text: exposedServer, exposed: "http=192.0.2.1:7460 grpc=192.0.2.1:7461 raft=192.0.2.1:7462 gossip=192.0.2.1:7463"},
		"accepted":                {text: exposedServer + "insecure = true"},
		"not accepted":            {text: exposedServer + "insecure = false", exposed: "http="},
		"accepted in comments":    {text: exposedServer + "# insecure = true\n// insecure = true\n/*\ninsecure = true\n*/", exposed: "http="},
		"one port":                {text: "server {}\naddresses { http = \"0.0.0.0\" }", exposed: "http=0.0.0.0:7460"},
		"only the agent has keys": {text: exposedServer + "agent { keys_file = \"/node.pem\" }", exposed: "raft="},
		"enforced":                {text: withKeys + "auth { mode = \"enforce\" }"},
		"permissive":              {text: withKeys + "auth { mode = \"permissive\" }", exposed: "http=[::]:7460 grpc=[::]:7461"},
		"enforced by the cluster": {text: withKeys + "auth { mode = \"permissive\" }", enforced: true},
		"manual TLS":              {text: withTLS + gossipKey},
		"plain gossip":            {text: withTLS + "server {}", exposed: "gossip=[::]:7463"},
		"the example alone":       {text: string(example), exposed: "raft="},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config.Default()
			if err := cfg.Parse("server.hcl", []byte(c.text)); err != nil {
				t.Fatal(err)
			}
			d := &daemon{cfg: cfg, log: slog.New(slog.DiscardHandler)}
			err := d.checkExposure(cfg.Server.KeysFile != "", cfg.TLS.CertFile != "" || c.enforced)
			if refused := err != nil; refused != (c.exposed != "") ||
				refused && (!strings.Contains(err.Error(), c.exposed) || !strings.Contains(problem.From(err).Remedy, "insecure = true")) {
				t.Errorf("the daemon: %v", err)
			}
			output, err := preinstall(t, "upgrade", c.text, c.enforced, "")
			if refused := err != nil; refused != (c.exposed != "") || refused != strings.Contains(output, "insecure = true") {
				t.Errorf("the package: %v: %s", err, output)
			}
		})
	}
}

func TestPreinstall(t *testing.T) {
	for _, c := range []struct {
		action, text, unit string
		refused            bool
	}{
		{action: "2", text: exposedServer, refused: true},
		{action: "install", text: exposedServer},
		{action: "1", text: exposedServer},
		{action: "upgrade", text: "bind = \"192.0.2.1\"\nagent {}"},
		{action: "upgrade", text: "bind = \"192.0.2.1\"", unit: "argv[]=/usr/bin/berth server", refused: true},
		{action: "upgrade", unit: "argv[]=/usr/bin/berth server -bind 192.0.2.1 ;", refused: true},
		{action: "upgrade", unit: "BERTH_DATA_DIR=/d BERTH_BIND=192.0.2.1", refused: true},
		{action: "upgrade", text: exposedServer, unit: "BERTH_INSECURE=true"},
	} {
		if output, err := preinstall(t, c.action, c.text, false, c.unit); (err != nil) != c.refused || (output != "") != c.refused {
			t.Errorf("%+v: %v: %s", c, err, output)
		}
	}
}

// preinstall runs the script on a temporary root. unit is what a fake systemctl shows, or "" if the server's unit is off.
func preinstall(t *testing.T, action, text string, enforced bool, unit string) (string, error) {
	t.Helper()
	root, keys := t.TempDir(), `{"authority": {}}`
	if enforced {
		keys = `{"authority": {"enforce_auth": true}}`
	}
	if err := errors.Join(
		os.MkdirAll(filepath.Join(root, "etc/berth.d"), 0o755),
		os.WriteFile(filepath.Join(root, "etc/berth.d/server.hcl"), []byte(text), 0o644),
		os.WriteFile(filepath.Join(root, "keys.json"), []byte(keys), 0o644),
	); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("sh", "-c", `systemctl() { [ -n "$UNIT" ] && { [ "$1" != show ] || echo "$UNIT"; }; }; . "$0"`, "../../packaging/scripts/preinstall.sh", action)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "DPKG_ROOT=" + root, "UNIT=" + unit}
	output, err := cmd.CombinedOutput()
	return string(output), err
}
