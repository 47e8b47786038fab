package container

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/jsonfile"
)

const recordFile = "container.json"

// record is stored in the task's state directory between creating and starting the container.
// It is not synced, because a container does not survive a crash of the host either.
type record struct {
	PID        int            `json:"pid"`
	StartedAt  time.Time      `json:"started_at"`
	StopSignal syscall.Signal `json:"stop_signal"`
	Sandboxed  bool           `json:"sandboxed,omitempty"`
	// GVisor is set if the sandbox is limited only by its cgroup.
	GVisor bool `json:"gvisor,omitempty"`
	// KillSignal and KillTimeout are the task's, for ShutDown.
	KillSignal  string               `json:"kill_signal,omitempty"`
	KillTimeout time.Duration        `json:"kill_timeout,omitempty"`
	ImageDigest string               `json:"image_digest,omitempty"`
	ImageCheck  *drivers.HealthCheck `json:"image_check,omitempty"`
	ExtraGIDs   []uint32             `json:"extra_gids,omitempty"`
	LayerDir    string               `json:"layer_dir,omitempty"`
	// Exit is kept because containerd 1.7 and later drop exited tasks when they restart.
	Exit *drivers.Exit `json:"exit,omitempty"`
}

// task is one container and its resources on the host.
type task struct {
	// id names the container, its containerd task and its snapshot.
	id     string
	dir    string
	host   *cgroup.Host
	group  *cgroup.Group
	logger *logger

	mu      sync.Mutex // guards record.Exit, removed and the record file
	record  record
	removed bool
}

// containerID fits any task ID into containerd's naming rules, and starts with the allocation's
// short ID for operators who use ctr.
func containerID(t *drivers.Task) string {
	sum := sha256.Sum256([]byte(t.ID))
	return fmt.Sprintf("%.8s-%x", t.AllocID, sum[:12])
}

// open returns the tracked task, or else a new value with the stored record, if there is one.
func (d *Driver) open(t *drivers.Task) (*task, error) {
	if existing, err := d.lookup(t.ID); err == nil {
		return existing, nil
	}
	host, err := d.cgroups()
	if err != nil {
		return nil, toProblem("find the cgroup hierarchies", err)
	}
	c := &task{id: containerID(t), dir: t.Dirs.State, host: host, group: host.TaskGroup(t.ID, t.BestEffort != nil), logger: newLogger(t, host, d.cfg.LogProgram)}
	data, err := os.ReadFile(filepath.Join(c.dir, recordFile))
	if err != nil && !os.IsNotExist(err) {
		return nil, toProblem("read the container's state", err)
	}
	_ = json.Unmarshal(data, &c.record) // only a crash of the host leaves it incomplete
	return c, nil
}

func (c *task) save() error {
	return jsonfile.Write(filepath.Join(c.dir, recordFile), c.record, 0o600, atomicfile.NoSync)
}

func (c *task) handle() *drivers.Handle {
	return &drivers.Handle{
		Driver: name, Version: handleVersion, PID: c.record.PID, StartedAt: c.record.StartedAt,
		ImageDigest: c.record.ImageDigest, ImageCheck: c.record.ImageCheck, LayerDir: c.record.LayerDir,
	}
}

// root returns the path of the container's root filesystem, unless the runtime is sandboxed.
func (c *task) root() string { return fmt.Sprintf("/proc/%d/root", c.record.PID) }

// exit returns the recorded exit, or nil.
func (c *task) exit() *drivers.Exit {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.record.Exit
}

// setExit records the exit unless a concurrent Wait already has.
func (c *task) setExit(exit *drivers.Exit) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.record.Exit != nil {
		return
	}
	if c.record.Exit = exit; !c.removed {
		_ = c.save() // on a full disk, Wait falls back to containerd's copy
	}
}

// clearState empties the state directory.
func (c *task) clearState() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removed = true
	entries, err := os.ReadDir(c.dir)
	if os.IsNotExist(err) {
		return nil
	}
	for _, e := range entries {
		if err := os.RemoveAll(filepath.Join(c.dir, e.Name())); err != nil {
			return err
		}
	}
	return err
}
