package runner

import (
	"cmp"
	"context"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/storage/disks"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (m *Manager) newDiskManager() *disks.Manager {
	return disks.New(disks.Config{
		Dir: m.cfg.Layout.Data, Storage: m.cfg.Layout.Storage, Log: m.log, Servers: m.cfg.Volumes,
		Owner: func(id string) *disks.Owner {
			m.mu.Lock()
			a := m.allocs[id]
			m.mu.Unlock()
			if a == nil {
				return nil
			}
			return a.diskOwner()
		},
	})
}

func (a *alloc) diskOwner() *disks.Owner {
	ended := a.terminal()
	a.mu.Lock()
	defer a.mu.Unlock()
	local := &berthv1.Alloc{Tasks: a.orderedStates()}
	return &disks.Owner{Alloc: a.cur, Job: a.job, Started: local.Ran(), Ended: ended, MovedTo: cmp.Or(local.MovedTo(), a.cur.MovedTo())}
}

// keepsDisk reports whether the allocation's directories contain persistent data.
func (a *alloc) keepsDisk() bool { return a.m.disks.Holds(a.diskOwner()) }

func (a *alloc) trackDisks() {
	if err := a.m.disks.Track(a.diskOwner()); err != nil {
		a.m.log.Warn("cannot record an allocation's persistent disks", "alloc", a.id, "error", err)
	}
}

// removeDirs removes an allocation's directories, after taking its persistent data out of them.
func (m *Manager) removeDirs(o *disks.Owner, collected bool) error {
	// Run Teardown before deleting the hooks' undo records. If the store was lost, it has not run
	// yet.
	ctx, cancel := context.WithTimeout(context.Background(), orphanTimeout)
	defer cancel()
	if err := m.teardown(ctx, hook.Alloc{ID: o.Alloc.GetId(), Node: m.cfg.Node()}); err != nil {
		return err
	}
	if err := m.disks.Release(o, collected); err != nil {
		return err
	}
	return m.cfg.Layout.removeAlloc(o.Alloc.GetId())
}

// orphanTimeout bounds the teardown of an orphan, which delays further assignments.
const orphanTimeout = 30 * time.Second

// removeOrphan cleans up after an allocation that neither the store nor the servers know.
func (m *Manager) removeOrphan(id string) error {
	return m.removeDirs(&disks.Owner{Alloc: &berthv1.Alloc{Id: id}}, false)
}

// StartEmpty is disks.Manager.StartEmpty. It also ends the backoff of the allocation's tasks.
func (m *Manager) StartEmpty(allocID string) error {
	err := m.disks.StartEmpty(allocID)
	if a, missing := m.find(allocID); missing == nil {
		for _, t := range a.tasks {
			t.updateAndWake(func() {})
		}
	}
	return err
}

// RetainDisks is disks.Manager.Retain.
func (m *Manager) RetainDisks(d *berthv1.RetainedDisk, data string) (id string, _ error) {
	return m.disks.Retain(d, data)
}
