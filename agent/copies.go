package agent

import (
	"os"
	"path/filepath"

	"github.com/berthd/berth/agent/internal/core/access"
	"github.com/berthd/berth/agent/internal/core/runner"
	"github.com/berthd/berth/agent/internal/storage/backup"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// copies creates the staging directory for disk copies, and deletes incomplete copies left by a
// previous agent process.
func (a *Agent) copies(m *runner.Manager) (access.Copies, error) {
	temp := filepath.Join(a.cfg.DataDir, "copies")
	if err := os.RemoveAll(temp); err != nil {
		return access.Copies{}, problem.New(problem.Unavailable, "data_dir", "deleting incomplete disk copies: %w", err)
	}
	if err := os.MkdirAll(temp, 0o700); err != nil {
		return access.Copies{}, problem.New(problem.Unavailable, "data_dir", "creating the directory for disk copies: %w", err)
	}
	backups := &backup.Keeper{Places: a.cfg.Backups, Temp: temp, Cache: a.backupCache(), Egress: a.cfg.Egress}
	return access.Copies{Backups: backups, Retain: m.RetainDisks, Driver: func(name string) drivers.Driver { return a.drivers[name] }}, nil
}
