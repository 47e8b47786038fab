package disks

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/drivers/lease"
	sharedstorage "github.com/berthd/berth/drivers/storage"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// scanPeriod is how often running VMs are checked for the disks that a restore has replaced.
	scanPeriod = time.Minute
	// firstRetry follows a report that has left a volume without a record. It doubles up to scanPeriod.
	firstRetry = time.Second
	// reportSize is the number of volumes in one call, for each of which the servers may ask the node.
	reportSize    = 64
	reportTimeout = time.Minute
)

// ScheduleReport has the node's volumes reported again. Call it for each session, whose servers may have an older state.
func (m *Manager) ScheduleReport() {
	m.unreported.Store(true)
	wake.Signal(m.wake)
}

// Run has the servers record the node's instance volumes until ctx is cancelled.
func (m *Manager) Run(ctx context.Context) {
	backoff := delay.Doubling(firstRetry, scanPeriod)
	for ctx.Err() == nil {
		m.scan()
		pause := scanPeriod
		if !m.unreported.Swap(false) {
			backoff.Reset()
		} else if err := m.reportAll(ctx); err != nil {
			m.cfg.Log.Debug("the servers have not recorded all disks of instances yet", "error", err)
			m.unreported.Store(true)
			pause = backoff.NextBackOff()
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		case <-m.wake:
		}
	}
}

// scan recycles the disks that running VMs have replaced, and keeps the notes of their volumes current.
func (m *Manager) scan() {
	m.eachAlloc(func(o *Owner, r *record) {
		if r.Volume == "" || m.volumes.Borrower(image(r.Volume)) != m.dataDir(r.ID) {
			return
		}
		if err := errors.Join(m.collectReplaced(r), m.writeNote(r.note(o))); err != nil {
			m.cfg.Log.Warn("cannot move a replaced disk to the recycle bin", "alloc", r.ID, "error", err)
		}
	})
}

// eachAlloc calls f with each allocation that has a record, while holding m.mu.
func (m *Manager) eachAlloc(f func(*Owner, *record)) {
	for _, id := range subdirs(m.allocDir("")) {
		func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if o := m.cfg.Owner(id); o != nil {
				if r := m.load(o); r != nil {
					f(o, r)
				}
			}
		}()
	}
}

// reportAll reports the volumes on shared storage last, because that storage may hang.
func (m *Manager) reportAll(ctx context.Context) error {
	failure := m.adoptEarlier(ctx)
	var local, shared []*berthv1.FoundInstanceVolume
	for _, id := range m.volumes.Noted() {
		n := m.readNote(id)
		n.Local = m.volumes.Find(image(id)) == nil
		if len(n.GetInstance().GetShared()) > 0 {
			shared = append(shared, n)
		} else if n.GetLocal() {
			local = append(local, n)
		} else {
			m.dropNote(id)
		}
	}
	failure = errors.Join(failure, m.report(ctx, local))
	shared = slices.DeleteFunc(shared, func(n *berthv1.FoundInstanceVolume) bool {
		err := m.checkShared(ctx, n)
		failure = errors.Join(failure, err)
		gone := err == nil && !n.GetLocal() && len(n.GetInstance().GetShared()) == 0
		if gone {
			m.dropNote(n.GetId())
		}
		return gone || err != nil
	})
	return errors.Join(failure, m.report(ctx, shared))
}

// dropNote removes the note of a volume that has no data. A note precedes its data, both under m.mu.
func (m *Manager) dropNote(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.volumes.RemoveIfEmpty(image(id))
}

// checkShared calls keepHeld, and gives up if the storage hangs. A hung call makes the later ones fail.
func (m *Manager) checkShared(ctx context.Context, n *berthv1.FoundInstanceVolume) error {
	if !m.checking.CompareAndSwap(false, true) {
		return errors.New("a shared storage is not responding")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return storage.Abandonable(ctx, func() error {
		defer m.checking.Store(false)
		return m.keepHeld(n)
	})
}

// keepHeld removes the directories from a note that its allocation, unless it is running, was not the last to use.
func (m *Manager) keepHeld(n *berthv1.FoundInstanceVolume) error {
	i := n.GetInstance()
	if o := m.cfg.Owner(i.GetAllocId()); o != nil && !o.Ended {
		return nil
	}
	var held []*berthv1.SharedDirectory
	for _, d := range i.GetShared() {
		root := m.cfg.Storage[d.GetStorage()]
		if root == "" { // no longer configured on this node
			held = append(held, d)
			continue
		}
		if _, err := sharedstorage.Open(root, d.GetStorage()); err != nil {
			return err
		}
		// An earlier release renamed the directory when another job needed its path.
		for _, d.Path = range []string{d.GetPath(), d.GetPath() + "@" + i.GetAllocId()} {
			if found, err := lease.LastHeldBy(filepath.Join(root, d.GetPath()), i.GetAllocId()+"/"); err != nil {
				return err
			} else if found {
				held = append(held, d)
				break
			}
		}
	}
	i.Shared = held
	return nil
}

var errUnrecorded = errors.New("some volumes must be reported again")

func (m *Manager) report(ctx context.Context, all []*berthv1.FoundInstanceVolume) (failure error) {
	for part := range slices.Chunk(all, reportSize) {
		resp, err := m.call(ctx, part)
		if err != nil {
			return err
		}
		for _, id := range resp.GetDuplicateIds() {
			if slices.ContainsFunc(part, func(n *berthv1.FoundInstanceVolume) bool { return n.GetId() == id }) {
				failure = errors.Join(errUnrecorded, m.volumes.Rename(image(id), uuid.NewString()))
			}
		}
		if len(resp.GetUndecidedIds()) > 0 {
			failure = errUnrecorded
		}
	}
	return failure
}

func (m *Manager) call(ctx context.Context, volumes []*berthv1.FoundInstanceVolume) (*berthv1.ReportInstanceVolumesResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return m.cfg.Servers.ReportInstanceVolumes(ctx, &berthv1.ReportInstanceVolumesRequest{Volumes: volumes})
}
