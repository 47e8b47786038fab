package disks

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Serve executes an operator's recycle bin request. node is the ID of this node.
func (m *Manager) Serve(ctx context.Context, node string, order *berthv1.RecycleOrder) error {
	defer m.scheduleScan()
	switch d := order.GetRestore(); {
	case d != nil:
		return m.restoreAll(ctx, order.GetAllocId(), d, d.GetNodeId() == node)
	case order.GetStartEmpty():
		return m.withRecord(order.GetAllocId(), func(r *record) error {
			if len(m.lostDisks(r)) > 0 {
				r.Recreate = true
				return m.save(r)
			}
			if m.hasData(r) {
				return problem.New(problem.Conflict, "alloc_id", "allocation %s already has its disks", r.ID)
			}
			r.StartEmpty = true
			return m.save(r)
		})
	}
	for _, id := range order.GetDeleteIds() {
		if err := m.discard(id); err != nil {
			return err
		}
	}
	return nil
}

// withRecord calls f with the record of an allocation, while holding m.mu.
func (m *Manager) withRecord(id string, f func(*record) error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if o := m.cfg.Owner(id); o != nil {
		if r := m.load(o); r != nil {
			return f(r)
		}
	}
	return problem.New(problem.NotFound, "alloc_id", "the node has no allocation %s with persistent disks", id)
}

// discard marks data for deletion. An allocation's data is deleted when the servers
// garbage-collect the allocation. If a bin entry and an allocation have the same ID, only the
// entry is marked.
func (m *Manager) discard(id string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.entry(id); e != nil {
		e.Discard = true
		return e.write(m.binDir(id))
	}
	if o := m.cfg.Owner(id); o != nil {
		if r := m.load(o); r != nil {
			r.Discard = true
			return m.save(r)
		}
	}
	return nil
}

// restoreAll stages the local part of a retained disk, and its part on shared storage.
func (m *Manager) restoreAll(ctx context.Context, alloc string, d *berthv1.RetainedDisk, local bool) error {
	var r *record
	if err := m.withRecord(alloc, func(found *record) error { r = found; return nil }); err != nil {
		return err
	}
	if o := m.cfg.Owner(alloc); o != nil && o.Job.GroupNamed(r.Group).Leased() {
		return m.stageShared(ctx, r, d.GetId())
	}
	if err := m.restore(ctx, alloc, d, local); err != nil {
		return err
	}
	if err := m.stageShared(ctx, r, d.GetId()); !problem.Is(err, problem.NotFound) {
		return err
	}
	return nil
}

// restore stages a retained disk in an allocation's directory, where applyRestore finds it.
func (m *Manager) restore(ctx context.Context, alloc string, d *berthv1.RetainedDisk, local bool) error {
	select {
	case m.restoring <- struct{}{}:
		defer func() { <-m.restoring }()
	case <-ctx.Done():
		return ctx.Err()
	}
	from := filepath.Join(m.allocDir(alloc), "restore.part")
	if err := m.withRecord(alloc, func(r *record) error { return m.checkRestore(r, d) }); err != nil {
		return err
	}
	if !local {
		stream, err := m.cfg.Fetch(ctx, alloc, d.GetId())
		if err != nil {
			return err
		}
		defer stream.Close()
		if err := receive(ctx, stream, from, 0, func(string) {}); err != nil {
			return err
		}
	}
	return m.withRecord(alloc, func(r *record) error {
		if local {
			src, err := m.source(d.GetId())
			if err != nil {
				return err
			}
			from = src.data
		}
		if err := r.checkUsable(from); err != nil && d.GetDisk() == "" {
			if !local {
				_ = os.RemoveAll(from) // a copy; the next restore also removes it
			}
			return err
		}
		r.RestoreID, r.RestoreDisk, r.CopiedTo = d.GetId(), berthv1.PersistentDisk{Task: d.GetTask(), Name: d.GetDisk()}, ""
		if err := errors.Join(m.save(r), os.MkdirAll(filepath.Dir(m.dataDir(alloc)), 0o755)); err != nil {
			return err
		}
		if err := persist.Move(from, m.restoreDir(alloc)); err != nil {
			return err
		}
		if o := m.cfg.Owner(alloc); o != nil && o.ended() {
			return m.seal(r, o.ran())
		}
		return nil
	})
}

func (m *Manager) checkRestore(r *record, d *berthv1.RetainedDisk) error {
	switch {
	case invalidName(berthv1.PersistentDisk{Task: d.GetTask(), Name: d.GetDisk()}):
		return problem.New(problem.Invalid, "disk_id", "invalid disk name %q", d.GetDisk())
	case exists(m.restoreDir(r.ID)):
		return problem.New(problem.Conflict, "disk_id", "the restore of %s is waiting for allocation %s to stop", r.RestoreID, r.ID).
			WithRemedy("run berth alloc stop %s", r.ID)
	case d.GetDisk() != "" && !m.hasData(r):
		return problem.New(problem.Conflict, "disk_id", "allocation %s does not have its other disks yet", r.ID).
			WithRemedy("retry once it has started")
	}
	return nil
}

// applyRestore swaps in the staged data of a terminated allocation, and moves the replaced data to
// the bin.
func (m *Manager) applyRestore(r *record) error {
	staged, data := m.restoreDir(r.ID), m.dataDir(r.ID)
	if !exists(staged) {
		return nil
	}
	e := r.newBinEntry(reasonRestored)
	if e.Single = r.RestoreDisk; e.Single.Name != "" {
		if _, err := m.recycleDisk(e, data); err != nil {
			return err
		}
		return m.returnDisk(staged, persist.DiskDir(data, e.Single.Task), e.Single.Name)
	}
	if err := r.adoptRenamedTask(staged); err != nil {
		return err
	}
	if exists(data) {
		if err := m.put(e, data); err != nil {
			return err
		}
	}
	return persist.Move(staged, data)
}
