package manager

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/lvm"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hangInterval is the pause between the checks of AbortHungMounts.
const hangInterval = 5 * time.Second

// Close releases an allocation's volumes, except those named in keep. After it has succeeded, the
// allocation can write nothing more to them.
func (m *Manager) Close(ctx context.Context, alloc string, keep ...string) error {
	all, err := m.attachments("")
	if err != nil {
		m.log.Warn("cannot read the record of an attached volume", "error", err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, openTimeout, problem.New(problem.Unavailable, "", "the pool is not responding"))
	defer cancel()
	var failures error
	if len(keep) == 0 {
		failures = os.RemoveAll(m.claimsOf(alloc))
	}
	for _, a := range all {
		c, ok := a.Users[alloc]
		if !ok || slices.Contains(keep, c.Name) {
			continue
		}
		if err := m.do(ctx, a.Lock, func() error { return m.leave(ctx, a.name(), alloc) }); err != nil {
			failures = errors.Join(failures, fmt.Errorf("closing volume %q: %w", c.Name, err))
			continue
		}
		// If the call fails, the leader drops the writer when it learns that the allocation has exited.
		call, cancel := context.WithTimeout(ctx, callTimeout/3)
		if err := m.cfg.Servers.CloseVolume(call, &berthv1.OpenVolumeRequest{NodeId: m.cfg.NodeID, AllocId: alloc, Name: c.Name}); err != nil {
			m.log.Debug("cannot report a closed volume", "volume", c.Name, "error", err)
		}
		cancel()
	}
	if failures == nil && len(keep) == 0 {
		if last := m.revertOf(alloc); strings.HasPrefix(last.read(), reverted) {
			// The allocation's ID is never used again.
			_ = errors.Join(progressFile(m.commitOf(&berthv1.VMOperation{AllocId: alloc}).StateFile()).clear(), last.clear())
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.fail, alloc)
		delete(m.faults, alloc)
	}
	return failures
}

func (m *Manager) leave(ctx context.Context, name, alloc string) error {
	a, err := m.load(name)
	if a == nil {
		return err
	}
	c, ok := a.Users[alloc]
	switch {
	case !ok:
		return nil
	case len(a.Users) == 1:
		return a.detach(ctx)
	case c.Access != berthv1.AccessReadOnly && a.Lost == "":
		// The freeze writes everything back, so that a reader on another node finds it.
		if err := a.stack().Frozen(ctx, func(context.Context) error { return nil }); err != nil {
			m.log.Warn("cannot write a volume back", "volume", c.Name, "error", err)
		}
	}
	delete(a.Users, alloc)
	return a.save()
}

// Stop undoes every change to the host. The workloads must have exited.
func (m *Manager) Stop(ctx context.Context) error {
	m.mu.Lock()
	m.stopped = true
	m.mu.Unlock()
	if _, err := os.Stat(m.cfg.RunDir); err != nil {
		return nil
	}
	all, err := m.attachments("")
	for _, a := range all {
		err = errors.Join(err, m.do(ctx, a.Lock, func() error { return a.detach(ctx) }))
	}
	pools, _ := os.ReadDir(m.poolDir("")) // at a shutdown, the manager does not know the declared pools
	for _, p := range pools {
		dir := m.poolDir(p.Name())
		err = errors.Join(err, m.do(ctx, "probe/"+p.Name(), func() error {
			if err := lvm.Leave(ctx, dir); err != nil {
				return err
			}
			return errors.Join(storage.DetachMounts(dir), sharedfs.StopClients(ctx, dir), storage.RemoveDir(dir))
		}))
	}
	if err != nil {
		return err
	}
	return removeMounts(m.cfg.RunDir)
}

// AbortHungMounts aborts the mounts of Berth's CephFS that stop responding, until ctx is cancelled. It is for a
// host shutdown, during which Ceph's other hosts may have stopped permanently.
func (m *Manager) AbortHungMounts(ctx context.Context) {
	for ctx.Err() == nil {
		for _, dir := range sharedfs.AbortHung(ctx, m.poolDir("")) {
			m.log.Warn("aborted a CephFS mount that does not respond; writes that were not synced are lost", "path", dir)
		}
		delay.Sleep(ctx, hangInterval)
	}
}

// PluginJobs returns the jobs, as NAMESPACE/NAME, that run the CSI plugins of attached volumes.
func (m *Manager) PluginJobs() map[string]bool {
	jobs := map[string]bool{}
	all, _ := m.attachments("") // Close reports unreadable records
	for _, a := range all {
		if job := a.volume.access.GetPool().GetSpec().GetCsi().GetPlugin(); job != "" {
			jobs[job] = true
		}
	}
	return jobs
}
