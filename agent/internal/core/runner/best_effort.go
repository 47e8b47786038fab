package runner

import (
	"cmp"
	"context"
	"time"

	"github.com/berthd/berth/agent/internal/workload/besteffort"
	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// BestEffort returns the manager as the governor of best-effort work sees it.
func (m *Manager) BestEffort() besteffort.Runner { return bestEffortRunner{m} }

type bestEffortRunner struct{ *Manager }

func (r bestEffortRunner) Live() (live []besteffort.Alloc, sharedCPUs int) {
	var grants []*berthv1.Assignment
	for _, a := range r.allAllocs() {
		if a.terminal() {
			continue
		}
		a.mu.Lock()
		alloc := besteffort.Alloc{Alloc: a.cur, Priority: a.job.GetPriority()}
		for _, t := range a.tasks {
			alloc.TaskIDs = append(alloc.TaskIDs, taskID(a.id, t.name))
			alloc.Evicted = alloc.Evicted || a.states[t.name].Eviction() != nil
		}
		a.mu.Unlock()
		live, grants = append(live, alloc), append(grants, alloc.GetAssignment())
	}
	pool := newSharedPool(r.cfg.Node().GetHardware(), grants)
	return live, pool.all.Count()
}

func (r bestEffortRunner) Throttle(id string, cpuMilli uint32) {
	a, err := r.find(id)
	if err != nil {
		return
	}
	const defaultMilli = 100
	granted := uint64(max(a.current().GetAssignment().GetBestEffort().GetCpuMilli(), 1))
	for _, t := range a.tasks {
		requested := cmp.Or(a.spec(t.name).task.GetResources().GetCpuMilli(), defaultMilli)
		limit := uint32((uint64(cpuMilli)*uint64(requested) + granted - 1) / granted)
		t.updateAndWake(func() { t.outdated, t.updateAt, t.throttleMilli = true, time.Time{}, limit })
	}
}

func (r bestEffortRunner) Evict(id, reason string, kill bool) {
	if a, err := r.find(id); err == nil {
		a.evict(reason, kill)
	}
}

// evict fails all tasks of a best-effort allocation at once, including sidecars and poststop tasks.
// If kill is set, they get no time to exit.
func (a *alloc) evict(reason string, kill bool) {
	for _, t := range a.tasks {
		t.updateAndWake(func() { t.giveUp, t.giveUpEvent, t.kill = reason, berthv1.EventEvicted, t.kill || kill })
	}
}

// prepareStop lets a best-effort task exit promptly: a throttled task, or an idle one on a busy host,
// would take long even to release its memory.
func (t *task) prepareStop(ctx context.Context, d drivers.Driver, dt *drivers.Task) {
	u, ok := drivers.As[drivers.Updater](d, drivers.CapUpdate)
	if dt.BestEffort == nil || !ok {
		return
	}
	dt.BestEffort = &drivers.BestEffort{}
	t.mu.Lock()
	if t.kill {
		dt.BestEffort, dt.KillTimeout = nil, 0
	}
	t.mu.Unlock()
	if err := u.Update(ctx, dt); err != nil {
		t.log.Debug("cannot lift the limits of a best-effort task before stopping it", "error", err)
	}
}
