package runner

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/agent/internal/fleet/diskwatch"
	"github.com/berthd/berth/internal/storage/persist"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// eventDiskExceeded is the event of a task that is killed for its disk usage.
const eventDiskExceeded = "disk exceeded"

// DiskPolicy specifies how the data directory's filesystem is protected.
type DiskPolicy struct {
	// Enforce evicts every group that exceeds its disk size, not only under disk pressure.
	Enforce bool
	// MinFreeMiB is the free space below which the node is under disk pressure. 0 selects 5% of
	// the filesystem, at most 2 GiB.
	MinFreeMiB uint64
}

// WatchDisk applies Config.Disk until ctx is cancelled. It calls onPressure when disk pressure
// starts or ends.
func (m *Manager) WatchDisk(ctx context.Context, onPressure func(bool)) {
	w := diskwatch.Watcher{
		Enforce: m.cfg.Disk.Enforce, MinFreeBytes: m.cfg.Disk.MinFreeMiB << 20, Allocs: m.diskLimits, Log: m.log,
		Space: func() (uint64, uint64, error) { return diskwatch.Space(m.cfg.Layout.Data) },
		Evict: m.Fail,
		Kill: func(id, reason string) {
			if a, err := m.find(id); err == nil {
				a.killForDisk(reason)
			}
		},
		OnPressure: func(on bool) {
			m.diskPressure.Store(on)
			m.wakeHousekeeping()
			onPressure(on)
		},
	}
	w.Run(ctx)
}

// Fail stops and fails an allocation, if the node has it.
func (m *Manager) Fail(id, reason string) {
	if a, err := m.find(id); err == nil {
		a.fail(reason)
	}
}

// DiskUsage measures the directory and the writable layers of the alloc with the given id or id prefix.
func (m *Manager) DiskUsage(ctx context.Context, prefix string) (*berthv1.DiskUsage, error) {
	a, err := m.find(prefix)
	if err != nil {
		return nil, err
	}
	limit := a.diskLimit()
	used, err := limit.Used(ctx)
	return &berthv1.DiskUsage{UsedBytes: used, LimitBytes: limit.LimitBytes, Enforced: (m.cfg.Disk.Enforce || limit.Enforce) && limit.LimitBytes > 0}, err
}

func (m *Manager) diskLimits() (limits []diskwatch.Alloc) {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.allocs))
	m.mu.Unlock()
	for _, a := range all {
		if limit := a.diskLimit(); limit.LimitBytes > 0 && !a.terminal() {
			limits = append(limits, limit)
		}
	}
	return limits
}

// diskLimit returns the allocation's disk limit. VMs' files do not count, because their disks are sized
// separately. A group with VM disks has a limit only with enforce_disk, and if an earlier release has admitted
// its job, only for its containers' layers.
func (a *alloc) diskLimit() diskwatch.Alloc {
	a.mu.Lock()
	defer a.mu.Unlock()
	limit := diskwatch.Alloc{ID: a.id, Dir: a.m.cfg.Layout.AllocDir(a.id), Persistent: a.group.GetStateful().GetStickyDisk()}
	switch limit.Enforce = a.group.GetEnforceDisk(); {
	case !a.group.HasPersistentDisks():
		limit.LimitBytes = a.group.GetDiskMib() << 20
	case limit.Enforce && len(a.job.GetVmDiskMib()) > 0:
		limit.Skip, limit.LimitBytes = isVMDir(a.group), a.group.GetDiskMib()<<20
	case limit.Enforce && a.group.HasContainers():
		limit.Dir, limit.LimitBytes = "", a.group.GetDiskMib()<<20
	}
	for _, t := range a.tasks {
		if layer := t.layer.Load(); layer != nil {
			limit.Layers = append(limit.Layers, *layer)
		}
	}
	return limit
}

// isVMDir selects the task directories of a group's VMs, and the directories of persistent disks.
func isVMDir(g *berthv1.Group) diskwatch.SkipFunc {
	return func(parent, name string) bool {
		if parent == "tasks" {
			return g.TaskNamed(name).HasPersistentDisks()
		}
		return persist.IsDiskDir(name) && slices.Contains([]string{persist.GuardedName, "data", "data.part", "data.restore", "restore.part"}, parent)
	}
}

// publishLayer makes the writable layer of the current run available to diskLimit.
func (t *task) publishLayer() {
	h := t.rec.Handle
	if t.rec.Phase != store.Running || h == nil || h.LayerDir == "" {
		t.layer.Store(nil)
		return
	}
	runStart := t.rec.State.GetStartTime().AsTime()
	t.layer.Store(&diskwatch.Layer{Dir: h.LayerDir, PID: h.PID, Stop: func(reason string) {
		t.requestDiskKill(diskKill{reason, runStart})
	}})
}

// diskKill is a request to kill a task without a grace period, even if it is already stopping.
type diskKill struct {
	reason string
	// runStart is the start time of the run to kill. The zero time matches any run.
	runStart time.Time
}

func (k diskKill) matches(runStart time.Time) bool {
	return k.reason != "" && (k.runStart.IsZero() || k.runStart.Equal(runStart))
}

// killForDisk fails and kills all tasks, including sidecars and poststop tasks.
func (a *alloc) killForDisk(reason string) {
	for _, t := range a.tasks {
		t.updateAndWake(func() { t.giveUp, t.giveUpEvent = reason, "killing" })
		t.requestDiskKill(diskKill{reason: reason})
	}
}

func (t *task) requestDiskKill(k diskKill) {
	t.updateAndWake(func() {
		if t.diskKill = k; t.onDiskKill != nil {
			t.onDiskKill()
		}
	})
}

// killedForDisk reports whether the current run gets no grace period.
func (t *task) killedForDisk() bool { return t.rec.Unhealthy != "" && t.rec.DiskExceeded }

// applyDiskKill records a request that concerns the current run.
func (t *task) applyDiskKill(k diskKill) {
	if t.rec.Phase != store.Running || t.stopped || t.killedForDisk() || !k.matches(t.rec.State.GetStartTime().AsTime()) {
		return
	}
	t.rec.Unhealthy, t.rec.DiskExceeded, t.unsaved = k.reason, true, true
	t.event(eventDiskExceeded, k.reason)
}

// graceContext returns a context for a graceful stop, which a request to kill the current run cancels.
func (t *task) graceContext(ctx context.Context) (context.Context, func()) {
	if t.killedForDisk() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	runStart := t.rec.State.GetStartTime().AsTime()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.onDiskKill = func() {
		if t.diskKill.matches(runStart) {
			cancel()
		}
	}
	t.onDiskKill()
	return ctx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.onDiskKill = nil
		cancel()
	}
}
