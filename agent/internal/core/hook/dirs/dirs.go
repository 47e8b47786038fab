// Package dirs is the hook that creates a task's directories. They outlive the task, and the
// runner's housekeeping deletes them.
package dirs

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers/logs"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Hook creates directories.
type Hook struct{ hook.SetupOnly }

// Name implements hook.Hook.
func (Hook) Name() string { return "directories" }

// Setup creates the missing directories. A task may run as any user, so its directories are
// world-writable. Driver state and secrets are below parents that only the agent can enter.
func (Hook) Setup(_ context.Context, t *hook.Task) (hook.Result, error) {
	d := t.Resolved.Dirs
	private := filepath.Dir(filepath.Dir(filepath.Dir(d.State)))
	allocMode := fs.FileMode(0o755)
	if t.Group.GetUserNamespace() { // a setuid file of the containers' root belongs to the node's root
		allocMode = 0o700
	}
	if !slices.ContainsFunc(t.Group.GetTasks(), func(task *berthv1.Task) bool { return !task.HasVirtualCPUs() }) {
		allocMode = 0o700 // QEMU opens nothing here once it has left root, and other VMs' users must not
	}
	for _, dir := range []struct {
		path string
		mode fs.FileMode
	}{
		{private, 0o700},
		{filepath.Dir(filepath.Dir(d.Secrets)), 0o700},
		{d.Alloc, allocMode}, {d.Logs, 0o755}, {filepath.Join(d.Logs, logs.TimesDir), 0o755}, {d.State, 0o700},
		{d.Shared, 0o777}, {d.Task, 0o777}, {d.Secrets, 0o777},
	} {
		_, err := os.Lstat(dir.path)
		if err == nil {
			continue
		}
		if err := os.MkdirAll(dir.path, dir.mode); err != nil {
			return hook.Result{}, hook.Transient(err)
		}
		if err := os.Chmod(dir.path, dir.mode); err != nil { // override the umask
			return hook.Result{}, hook.Transient(err)
		}
	}
	return hook.Result{}, nil
}
