package enroll

import (
	"path/filepath"

	"github.com/berthd/berth/command/config"
	"github.com/berthd/berth/internal/security/pki"
	"github.com/berthd/berth/problem"
)

// CheckServerDataDir returns an error if a server that was set up for the systemd unit would start
// empty in the default data directory. That server would create a second cluster with the same keys.
func CheckServerDataDir(cfg *config.Config) error {
	return checkServerDataDir(cfg, config.Default().DataDir, packagedDataDirs[pki.RoleServer])
}

func checkServerDataDir(cfg *config.Config, defaultDir, packagedDir string) error {
	if cfg.DataDir != defaultDir || hasRaft(defaultDir) || filepath.Dir(cfg.Server.KeysFile) != filepath.Join(packagedDir, "keys") {
		return nil
	}
	return problem.New(problem.Conflict, "data_dir", "this server was set up in %s, and would start without its state in %s", packagedDir, defaultDir).
		WithRemedy("run `systemctl start berth-server`, or add -data-dir %s", packagedDir)
}
