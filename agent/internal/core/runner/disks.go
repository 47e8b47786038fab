package runner

import (
	"cmp"
	"context"
	"io"
	"path/filepath"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/storage/disks"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DataDir returns an allocation's persistent directory.
func (l Layout) DataDir(alloc string) string {
	return filepath.Join(l.AllocDir(alloc), "shared", "data")
}

func (m *Manager) newDiskManager() *disks.Manager {
	return disks.New(disks.Config{
		Dir: m.cfg.Layout.Data, Storage: m.cfg.Layout.Storage, Log: m.log,
		Owner: func(id string) *disks.Owner {
			m.mu.Lock()
			a := m.allocs[id]
			m.mu.Unlock()
			if a == nil {
				return nil
			}
			return a.diskOwner()
		},
		Fetch: func(ctx context.Context, alloc, disk string) (io.ReadCloser, error) {
			if disk != "" {
				return m.cfg.FetchRetainedDisk(ctx, alloc, disk)
			}
			return m.cfg.FetchDisk(ctx, alloc)
		},
		Report: func(retained []*berthv1.RetainedDisk) {
			if m.cfg.ReportDisks != nil {
				m.cfg.ReportDisks(retained)
			}
		},
	})
}

func (a *alloc) diskOwner() *disks.Owner {
	ended := a.terminal()
	a.mu.Lock()
	defer a.mu.Unlock()
	local := &berthv1.Alloc{Tasks: a.orderedStates()}
	o := &disks.Owner{Alloc: a.cur, Job: a.job, Started: local.Ran(), MovedTo: cmp.Or(local.MovedTo(), a.cur.MovedTo())}
	if ended {
		o.Ended = a.statusSince
	}
	return o
}

// keepsDisk reports whether the allocation's directories contain persistent data.
func (a *alloc) keepsDisk() bool { return a.m.disks.Holds(a.diskOwner()) }

func (a *alloc) trackDisks() {
	if err := a.m.disks.Track(a.diskOwner()); err != nil {
		a.m.log.Warn("cannot record an allocation's persistent disks", "alloc", a.id, "error", err)
	}
}

// removeDirs removes an allocation's directories, after moving its persistent data to the recycle bin.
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

// SendDisks writes the persistent data that the order specifies to w, as a tar archive.
func (m *Manager) SendDisks(ctx context.Context, order *berthv1.SendDiskOrder, w io.Writer) error {
	return m.disks.Send(ctx, order.GetAllocId(), order.GetLineage(), w)
}

// Recycle executes an operator's recycle bin request.
func (m *Manager) Recycle(ctx context.Context, order *berthv1.RecycleOrder) error {
	if err := m.disks.Serve(ctx, m.cfg.Node().GetId(), order); err != nil {
		return err
	}
	if a, err := m.find(order.GetAllocId()); err == nil {
		for _, t := range a.tasks {
			t.updateAndWake(func() {}) // wake the task from its backoff
		}
	}
	return nil
}

// RetainDisks moves a directory that was unpacked from a backup into the recycle bin, as the disks
// of the instance that d names. It returns the new entry.
func (m *Manager) RetainDisks(d *berthv1.RetainedDisk, data string) (*berthv1.RetainedDisk, error) {
	return m.disks.Retain(d, data)
}
