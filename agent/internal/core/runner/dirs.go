package runner

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/problem"
)

// Layout describes the directories of allocations:
//
//	allocs/<id>/shared          shared by the allocation's tasks
//	allocs/<id>/shared/data     the sticky disk, which a successor inherits
//	allocs/<id>/vms             the directories of VMs, if tasks can write to shared
//	allocs/<id>/logs            <task>.<stream>.<n>
//	allocs/<id>/tasks/<task>    a task's working directory
//	private/<id>/<task>/state   the driver's state
//	private/<id>/<task>.handle  backup copy of the task's handle
//	private/<id>/.hooks/<hook>  state of an allocation hook
//
// `berth alloc fs` can read only allocs/<id>.
type Layout struct {
	// Data is the agent's data directory.
	Data string
	// Secrets is the parent of the tasks' secrets directories, preferably on a tmpfs. If it is
	// empty, they are under private/.
	Secrets string
	// Storage maps names to directories that are shared with other hosts.
	Storage map[string]string
}

// AllocDir returns the directory that users can read.
func (l Layout) AllocDir(alloc string) string { return filepath.Join(l.Data, "allocs", alloc) }

// LogsDir returns the directory of an allocation's logs.
func (l Layout) LogsDir(alloc string) string { return filepath.Join(l.AllocDir(alloc), "logs") }

func (l Layout) privateDir(alloc string) string { return filepath.Join(l.Data, "private", alloc) }

func (l Layout) secretsDir(alloc string) string {
	if l.Secrets == "" {
		return filepath.Join(l.privateDir(alloc), "secrets")
	}
	return filepath.Join(l.Secrets, alloc)
}

// taskSecretsDir returns a task's secrets directory. A task that started with an on-disk secrets
// directory keeps using it, because the task has that directory mounted.
func (l Layout) taskSecretsDir(key store.TaskKey) string {
	onDisk := filepath.Join(l.privateDir(key.Alloc), "secrets", key.Task)
	// A secrets directory is world-writable. This distinguishes it from the private directories of
	// a task named "secrets".
	if info, err := os.Lstat(onDisk); err == nil && info.Mode()&0o002 != 0 {
		return onDisk
	}
	return filepath.Join(l.secretsDir(key.Alloc), key.Task)
}

func (l Layout) handlePath(key store.TaskKey) string {
	return filepath.Join(l.privateDir(key.Alloc), key.Task+".handle")
}

func (l Layout) dirs(key store.TaskKey) drivers.Dirs {
	return drivers.Dirs{
		Alloc:   l.AllocDir(key.Alloc),
		Shared:  filepath.Join(l.AllocDir(key.Alloc), "shared"),
		Task:    filepath.Join(l.AllocDir(key.Alloc), "tasks", key.Task),
		Secrets: l.taskSecretsDir(key),
		Logs:    l.LogsDir(key.Alloc),
		State:   filepath.Join(l.privateDir(key.Alloc), key.Task, "state"),
		Storage: l.Storage,
	}
}

// checkName rejects names that are unsafe as path elements.
func checkName(field, name string) error {
	if name == "" || name == "." || name == ".." || len(name) > 255 || strings.ContainsAny(name, "/\x00") {
		return problem.New(problem.Invalid, field, "invalid directory name %q", clip(name))
	}
	return nil
}

// writeHandle stores a backup copy of a handle, in case the store is lost.
func (l Layout) writeHandle(key store.TaskKey, h *drivers.Handle) error {
	b, err := json.Marshal(h)
	if err != nil {
		return err
	}
	path := l.handlePath(key)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(path, b, 0o600, atomicfile.SyncFile)
}

// readHandle returns the backup copy of a handle, or nil if it is missing or unreadable.
func (l Layout) readHandle(key store.TaskKey) *drivers.Handle {
	h := &drivers.Handle{}
	if jsonfile.Read(l.handlePath(key), h) != nil || h.Driver == "" {
		return nil
	}
	return h
}

func (l Layout) dropHandle(key store.TaskKey) error {
	err := os.Remove(l.handlePath(key))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// dropSecrets deletes the secrets of a terminated task.
func (l Layout) dropSecrets(key store.TaskKey) error {
	dir := l.dirs(key).Secrets
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	_ = os.Remove(filepath.Dir(dir)) // succeeds only after the allocation's last task
	return nil
}

// removeAlloc deletes all of an allocation's directories.
func (l Layout) removeAlloc(alloc string) error {
	return errors.Join(os.RemoveAll(l.AllocDir(alloc)), os.RemoveAll(l.privateDir(alloc)), os.RemoveAll(l.secretsDir(alloc)))
}
