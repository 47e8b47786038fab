package daemon

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/internal/lib/tree"
	"github.com/berthd/berth/problem"
)

// openDataDir creates the data directory and takes one lock per role, so that a server and an
// agent can share it but two servers or two agents cannot.
func (d *daemon) openDataDir() error {
	if d.cfg.DataDir == "" { // -dev
		dir, err := os.MkdirTemp("", "berth-dev-")
		if err != nil {
			return problem.New(problem.Invalid, "data_dir", "cannot create a temporary directory: %w", err)
		}
		d.cfg.DataDir, d.temporary = dir, true
		d.cleanups = append(d.cleanups, func() {
			if err := tree.Remove(dir); err != nil {
				d.log.Error("cannot remove the temporary data directory", "dir", dir, "error", err)
			}
		})
	}
	if err := os.MkdirAll(d.cfg.DataDir, 0o755); err != nil {
		return problem.New(problem.Invalid, d.cfg.DataDir, "cannot create the data directory: %w", ui.PathCause(err)).
			WithRemedy("set data_dir, -data-dir or BERTH_DATA_DIR to a writable directory")
	}
	for _, role := range []struct {
		name    string
		enabled bool
	}{{"server", d.cfg.Server.Enabled}, {"agent", d.cfg.Agent.Enabled}} {
		if !role.enabled {
			continue
		}
		unlock, err := LockFile(filepath.Join(d.cfg.DataDir, role.name+".lock"), role.name)
		if err != nil {
			return err
		}
		d.cleanups = append(d.cleanups, unlock)
	}
	return nil
}

// LockFile takes an exclusive lock on name and writes this process's PID to it. The lock is
// released by unlock or on exit.
func LockFile(name, role string) (unlock func(), err error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, problem.New(problem.Invalid, name, "cannot open the lock file: %w", ui.PathCause(err)).
			WithRemedy("set data_dir, -data-dir or BERTH_DATA_DIR to a writable directory")
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		holder, _ := os.ReadFile(name)
		_ = f.Close()
		return nil, problem.New(problem.Conflict, filepath.Dir(name), "another %s (process %s) is using this data directory", role, cmp.Or(strings.TrimSpace(string(holder)), "unknown")).
			WithRemedy("stop that process, or choose another directory with -data-dir")
	}
	if err := f.Truncate(0); err == nil {
		_, _ = fmt.Fprintf(f, "%d\n", os.Getpid())
	}
	return func() { _ = f.Close() }, nil
}
