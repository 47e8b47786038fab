// Package disks manages the persistent data of a node's allocations: sticky disks and the disks of
// service VMs. Its hook transfers the data from one allocation of an instance to the next. The
// data of a deleted allocation moves to the recycle bin. See docs/workloads/disks.md.
//
// Paths, relative to the agent's data directory:
//
//	allocs/<id>/shared/data    the allocation's persistent directory
//	allocs/<id>/data.part      a copy in progress
//	allocs/<id>/data.restore   data from the bin, swapped in once the allocation has terminated
//	private/<id>/disks.json    the allocation's record
//	recycle/<id>/data          data in the bin, next to its record
//
// Data moves by rename, so after a crash it is complete in exactly one place. Only
// persist.Delete deletes it.
package disks

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Owner is the runner's view of an allocation.
type Owner struct {
	Alloc *berthv1.Alloc
	// Job is nil if the agent's store was lost.
	Job *berthv1.Job
	// Started is true once this agent has started one of the allocation's tasks.
	Started bool
	// Ended is when the allocation's last task exited; zero until then.
	Ended time.Time
	// MovedTo is the target of a completed live migration.
	MovedTo string
}

func (o *Owner) id() string  { return o.Alloc.GetId() }
func (o *Owner) ended() bool { return !o.Ended.IsZero() }
func (o *Owner) ran() bool   { return o.Started || o.Alloc.Ran() }

// Config holds the dependencies of a Manager.
type Config struct {
	// Dir is the agent's data directory.
	Dir string
	// Storage maps the names of shared storage to mount points.
	Storage map[string]string
	Log     *slog.Logger
	// Owner returns an allocation of this node, or nil.
	Owner func(id string) *Owner
	// Fetch streams disks from another node as a tar archive. If disk is empty, it fetches the
	// disks of the allocation's predecessor, and otherwise the retained disk with that ID. If disk
	// is the allocation's own ID, it fetches the orphaned bin entry that holds the instance's
	// latest data. A NotFound error permits a start with empty disks.
	Fetch func(ctx context.Context, alloc, disk string) (io.ReadCloser, error)
	// Report receives the node's retained disks whenever they change.
	Report func([]*berthv1.RetainedDisk)
}

// Manager manages the persistent data on one node. It implements hook.Hook.
type Manager struct {
	cfg  Config
	wake chan struct{}
	// mu serializes changes to records and renames. It is not held during copies, deletions or
	// calls to shared storage.
	mu sync.Mutex
	// purging and restoring are semaphores that allow one purge and one restore at a time.
	purging, restoring chan struct{}
}

// New returns a Manager. It starts nothing.
func New(cfg Config) *Manager {
	return &Manager{cfg: cfg, wake: make(chan struct{}, 1), purging: make(chan struct{}, 1), restoring: make(chan struct{}, 1)}
}

func (m *Manager) allocDir(id string) string   { return filepath.Join(m.cfg.Dir, "allocs", id) }
func (m *Manager) dataDir(id string) string    { return filepath.Join(m.allocDir(id), "shared", "data") }
func (m *Manager) restoreDir(id string) string { return filepath.Join(m.allocDir(id), "data.restore") }
func (m *Manager) privateDir(id string) string { return filepath.Join(m.cfg.Dir, "private", id) }
func (m *Manager) binDir(id string) string     { return filepath.Join(m.cfg.Dir, "recycle", id) }
func (m *Manager) binData(id string) string    { return filepath.Join(m.binDir(id), "data") }

// exists reports whether path may exist. An I/O error must not be mistaken for absence.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// isDir reports whether path is a directory, and not a symbolic link that a task put there.
func isDir(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.IsDir()
}

// subdirs returns the names of the directories in dir.
func subdirs(dir string) (names []string) {
	entries, _ := os.ReadDir(dir) // dir may not exist yet
	for _, e := range entries {
		if e.IsDir() {
			names = append(names, e.Name())
		}
	}
	return names
}
