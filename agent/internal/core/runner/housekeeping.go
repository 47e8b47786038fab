package runner

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// housekeepingPeriod is how often disk usage is checked while the node is idle.
	housekeepingPeriod = 5 * time.Minute
	refusedRetry       = 10 * time.Second
	// logGrace is how long a terminated allocation's logs stay readable above MaxDiskPercent.
	logGrace = time.Hour
)

// housekeeping performs node-wide maintenance until ctx is cancelled. It retries assignments that
// could not be stored, enforces on_disconnect.stop_after and deletes old directories.
func (m *Manager) housekeeping(ctx context.Context) {
	for {
		m.guard(m.deleteOldDirs)
		d := min(housekeepingPeriod, m.retryRefused(), m.stopDisconnected())
		timer := time.NewTimer(d)
		select {
		case <-ctx.Done():
		case <-m.wake:
		case <-timer.C:
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
	}
}

// retryRefused retries assignments that could not be stored, and returns the delay until the next
// retry.
func (m *Manager) retryRefused() time.Duration {
	m.mu.Lock()
	as := store.Assignments{Revision: m.revision}
	for _, p := range m.refused {
		as.Allocs = append(as.Allocs, p.alloc)
		if p.job != nil {
			as.Jobs = append(as.Jobs, p.job)
		}
	}
	m.mu.Unlock()
	if len(as.Allocs) == 0 {
		return housekeepingPeriod
	}
	if err := m.cfg.Store.Assign(as); err != nil {
		return refusedRetry
	}
	var added []*alloc
	m.mu.Lock()
	for _, def := range as.Allocs {
		if p, ok := m.refused[def.GetId()]; ok {
			m.log.Info("stored a previously refused allocation", "alloc", def.GetId())
			added = append(added, m.add(p))
		}
	}
	m.mu.Unlock()
	m.start(added)
	return housekeepingPeriod
}

// Disconnected records the time of the last server contact. The zero time means connected.
func (m *Manager) Disconnected(since time.Time) {
	m.mu.Lock()
	m.disconnectedAt = since
	m.mu.Unlock()
	if since.IsZero() {
		m.disks.ScheduleReport()
	}
	m.wakeHousekeeping()
}

// NodeRemoved stops all allocations, which the servers have replaced. It deletes nothing.
func (m *Manager) NodeRemoved() {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.allocs))
	m.mu.Unlock()
	for _, a := range all {
		if !a.terminal() {
			a.interrupt("the node was removed from the cluster")
		}
	}
}

// stopDisconnected stops the allocations whose on_disconnect.stop_after has passed, and returns
// the delay until the next one.
func (m *Manager) stopDisconnected() time.Duration {
	soonest := housekeepingPeriod
	m.mu.Lock()
	disconnectedAt := m.disconnectedAt
	if disconnectedAt.IsZero() {
		m.mu.Unlock()
		return soonest
	}
	all := slices.Collect(maps.Values(m.allocs))
	m.mu.Unlock()
	disconnected := time.Since(disconnectedAt)
	for _, a := range all {
		after := a.stopAfter()
		switch {
		case after <= 0 || a.terminal():
		case disconnected < after:
			soonest = min(soonest, after-disconnected)
		default:
			m.log.Warn("stopping an allocation because no server is reachable", "alloc", a.id, "stop_after", after)
			a.interrupt("no contact with a server for " + after.String() + " (on_disconnect.stop_after)")
		}
	}
	return soonest
}

// allocEnded is called when an allocation's last task has terminated.
func (m *Manager) allocEnded(a *alloc) {
	m.log.Info("alloc terminated", "alloc", a.id)
	if a.keepsDisk() { // its data is not a volume yet
		m.disks.ScheduleReport()
	}
	m.mu.Lock()
	running := m.ctx != nil && m.ctx.Err() == nil
	if running && hasExclusiveCPUs(a.current().GetAssignment()) {
		m.wg.Go(func() { m.guard(m.updateSharedCPUs) })
	}
	m.mu.Unlock()
	m.wakeHousekeeping()
}

// maybeCleanUp deletes an unassigned allocation once all its tasks have terminated. It is repeated
// after a crash.
func (a *alloc) maybeCleanUp() {
	m := a.m
	m.mu.Lock()
	ctx, collected := m.ctx, a.collected
	ready := a.removed && !a.cleaned
	for _, t := range a.tasks {
		select {
		case <-t.done:
			ready = ready && t.rec.Phase == store.Dead
		default:
			ready = false
		}
	}
	a.cleaned = a.cleaned || ready
	m.mu.Unlock()
	backoff := delay.Doubling(firstRetry, maxRetry)
	for ready {
		err := m.fault("before delete")
		if err != nil {
			return
		}
		err = m.removeDirs(a.diskOwner(), collected)
		if err == nil {
			err = m.fault("deleted")
			if err != nil {
				return
			}
			err = m.cfg.Store.Forget(a.id)
		}
		if err == nil {
			break
		}
		m.log.Warn("cannot delete an unassigned allocation yet", "alloc", a.id, "error", err)
		if delay.Sleep(ctx, backoff.NextBackOff()) != nil {
			return
		}
	}
	if ready {
		m.dropDeleted(a)
	}
}

// dropDeleted drops an allocation that was deleted from disk and from the store, and restarts it if
// it was reassigned meanwhile.
func (m *Manager) dropDeleted(a *alloc) {
	a.stopTimers()
	m.cfg.Reporter.Forget(a.id)
	m.mu.Lock()
	delete(m.allocs, a.id)
	if m.removing--; m.removing == 0 { // once per batch, because this scans all remaining allocations
		m.pruneJobs(a.reassigned)
	}
	if a.reassigned != nil {
		m.refused[a.id] = *a.reassigned
		m.wakeHousekeeping()
	}
	m.mu.Unlock()
	m.log.Info("alloc deleted", "alloc", a.id)
}

// pruneJobs drops the job versions that no current or reassigned allocation uses; mu is held.
func (m *Manager) pruneJobs(reassigned *assignedAlloc) {
	used := map[store.JobKey]bool{}
	for _, a := range m.allocs {
		used[store.KeyFor(a.current())] = true
	}
	for key := range m.jobs {
		if !used[key] && (reassigned == nil || key != store.KeyFor(reassigned.alloc)) {
			delete(m.jobs, key)
		}
	}
}

// deleteOldDirs deletes the directories of terminated allocations, oldest first, while there are
// too many or the disk is too full. It keeps those with disks that are not a volume yet. Records
// remain until the servers unassign the allocation.
func (m *Manager) deleteOldDirs() {
	type deadAlloc struct {
		id    string
		at    time.Time
		alloc *alloc
	}
	var dead []deadAlloc
	m.mu.Lock()
	for _, a := range m.allocs {
		if !a.noFiles && !a.removed && a.terminal() {
			dead = append(dead, deadAlloc{a.id, a.endedAt(), a})
		}
	}
	m.mu.Unlock()
	dead = slices.DeleteFunc(dead, func(d deadAlloc) bool { return m.hasNoFiles(d.alloc) || d.alloc.keepsDisk() })
	slices.SortFunc(dead, func(a, b deadAlloc) int {
		if c := a.at.Compare(b.at); c != 0 {
			return c
		}
		return strings.Compare(a.id, b.id)
	})
	for i, d := range dead {
		early := time.Since(d.at) >= logGrace && diskPercent(m.cfg.Layout.Data) > m.cfg.MaxDiskPercent
		if len(dead)-i <= m.cfg.MaxDead && !early && !m.diskPressure.Load() {
			return
		}
		if err := m.cfg.Layout.removeAlloc(d.id); err != nil {
			m.log.Warn("cannot delete the directory of a terminated allocation", "alloc", d.id, "error", err)
			return
		}
		m.log.Info("garbage-collected the directory of a terminated allocation", "alloc", d.id)
	}
}

// hasNoFiles reports whether a terminated allocation has no files left. The result is cached,
// because a node may have thousands of terminated allocations.
func (m *Manager) hasNoFiles(a *alloc) bool {
	if !m.cfg.Layout.isEmpty(a.id) {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	a.noFiles = true
	return true
}

func (a *alloc) endedAt() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.status == berthv1.Alloc_pending {
		return time.Time{}
	}
	return a.statusSince
}

// sweep deletes orphaned directories, which are unknown to both the store and the servers. It
// keeps a directory in which a task may still be running.
func (m *Manager) sweep() {
	known := map[string]bool{}
	m.mu.Lock()
	for id := range m.allocs {
		known[id] = true
	}
	for id := range m.refused {
		known[id] = true
	}
	m.mu.Unlock()
	for _, top := range []string{"private", "allocs"} {
		entries, err := os.ReadDir(filepath.Join(m.cfg.Layout.Data, top))
		if err != nil {
			continue
		}
		for _, e := range entries {
			id := e.Name()
			if known[id] {
				continue
			}
			handles, _ := filepath.Glob(filepath.Join(m.cfg.Layout.privateDir(id), "*.handle"))
			if len(handles) > 0 {
				m.log.Warn("keeping an unknown allocation that may still be running", "alloc", id, "handles", handles)
				continue
			}
			if err := m.removeOrphan(id); err != nil {
				m.log.Warn("cannot delete an orphaned allocation directory", "alloc", id, "error", err)
			}
		}
	}
}

// isEmpty reports whether an allocation has no files.
func (l Layout) isEmpty(alloc string) bool {
	for _, dir := range []string{l.AllocDir(alloc), l.privateDir(alloc)} {
		if _, err := os.Lstat(filepath.Clean(dir)); err == nil {
			return false
		}
	}
	return true
}

// diskPercent returns the usage of a directory's file system as df computes it: used space divided
// by used plus available space. It returns 0 if unknown.
func diskPercent(dir string) int {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return 0
	}
	used := st.Blocks - st.Bfree
	if used+st.Bavail == 0 {
		return 0
	}
	return int(used * 100 / (used + st.Bavail))
}
