package enroll

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/berthd/berth/command/config"
)

func TestCheckServerDataDir(t *testing.T) {
	empty, used, packaged := t.TempDir(), t.TempDir(), t.TempDir()
	if err := os.MkdirAll(filepath.Join(used, "server", "raft"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, plain, data, keys string
		wantErr                 bool
	}{
		{"without -data-dir", empty, empty, packaged, true},
		{"systemd unit", empty, packaged, packaged, false},
		{"set up in the default directory", empty, empty, empty, false},
		{"state moved to the default directory", used, used, packaged, false},
	} {
		cfg := config.Default()
		cfg.DataDir, cfg.Server.KeysFile = c.data, filepath.Join(c.keys, "keys", "server.json")
		if err := checkServerDataDir(cfg, c.plain, packaged); (err != nil) != c.wantErr {
			t.Errorf("%s: got %v", c.name, err)
		}
	}
}
