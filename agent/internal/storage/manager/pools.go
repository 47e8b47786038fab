package manager

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/storage"
	"github.com/berthd/berth/agent/internal/storage/lvm"
	"github.com/berthd/berth/agent/internal/storage/sharedfs"
	"github.com/berthd/berth/internal/fleet/failure"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/startup"
	"github.com/berthd/berth/internal/storage/storagekind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	probeTimeout = 25 * time.Second
	// probeRetry is the interval between probes of a declared pool that has a problem.
	// A working pool counts as unavailable only after two failed probes in a row.
	probeRetry = 5 * time.Second
	// listTimeout limits the wait for CephFS in a probe, and is well below the servers' timeout.
	listTimeout = 10 * time.Second

	notProbed = berthv1.PoolNotProbed
)

// poolState is guarded by Manager.mu.
type poolState struct {
	access *berthv1.PoolAccess // nil until the servers have sent it
	// problem, warning, capacityMiB and fences are published with the node.
	problem     string
	warning     string
	capacityMiB uint64
	fences      bool
	usage       storage.Usage
	fileServer  string
	probing     bool
}

// Pools returns the pools as of their last probes.
func (m *Manager) Pools() (all []*berthv1.NodePool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.pools)) {
		p := m.pools[name]
		all = append(all, &berthv1.NodePool{Name: name, Problem: p.problem, Warning: p.warning, CapacityMib: p.capacityMiB, Fences: p.fences})
	}
	return all
}

// SetAttributes replaces the node's attributes that name the pools' file servers.
func (m *Manager) SetAttributes(attributes map[string]string) {
	maps.DeleteFunc(attributes, func(key, _ string) bool { return strings.HasPrefix(key, failure.FileServerAttribute) })
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, p := range m.pools {
		if p.fileServer != "" {
			attributes[failure.FileServerAttribute+name] = p.fileServer
		}
	}
}

// Probe starts a probe of each pool that has none in flight. It waits briefly for the pool "local".
func (m *Manager) Probe(ctx context.Context) {
	for _, p := range m.Pools() {
		if done := m.startProbe(p.GetName()); p.GetName() == localPool {
			select {
			case <-done:
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	}
}

// startProbe returns a channel that is closed when the probe has ended. A hung pool occupies one goroutine.
func (m *Manager) startProbe(name string) <-chan struct{} {
	done := make(chan struct{})
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.pools[name]
	if p == nil || p.access == nil || p.probing || m.stopped {
		close(done)
		return done
	}
	p.probing = true
	access, usable := p.access, p.problem == ""
	go func() {
		defer close(done)
		var fences atomic.Bool // a probe that has timed out is still running
		probe := func() (probed, error) {
			ctx, cancel := context.WithTimeoutCause(context.Background(), probeTimeout, notResponding(name))
			defer cancel()
			return locked(ctx, m, "probe/"+name, func() (probed, error) {
				backend, err := m.backend(access, false)
				if err != nil {
					return probed{}, err
				}
				_, ok := backend.(storage.Fencer)
				fences.Store(ok)
				return probeBackend(ctx, backend)
			})
		}
		usage, err := probe()
		if err != nil && usable { // a published problem stops the allocations that are starting on this node
			usage, err = probe()
		}
		m.changePool(name, func() {
			if p.probing, p.problem, p.warning = false, "", usage.warning; err != nil {
				// The servers release a writer unfenced if no node reports a fence.
				p.fences = p.fences || fences.Load()
				p.problem = err.Error()
				return
			}
			p.usage, p.fences, p.fileServer = usage.Usage, fences.Load(), usage.fileServer
			// A change of the node is written to the log, so small fluctuations are not published.
			if mib := uint64(usage.Bytes >> 20); max(mib, p.capacityMiB)-min(mib, p.capacityMiB) > p.capacityMiB/100 {
				p.capacityMiB = mib
			}
		})
	}()
	return done
}

// probed is the result of a probe.
type probed struct {
	storage.Usage
	warning, fileServer string
}

func probeBackend(ctx context.Context, backend storage.Backend) (p probed, err error) {
	p.Usage, err = backend.Probe(ctx)
	if warner, ok := backend.(storage.Warner); ok {
		p.warning = warner.Warning()
	}
	if shared, ok := backend.(*sharedfs.Backend); ok && err == nil {
		p.fileServer = shared.FileServer(ctx)
	}
	return p, err
}

func notResponding(pool string) error {
	return problem.New(problem.Unavailable, "", "pool %q is not responding", pool).WithRemedy("check the storage and the node's connection to it")
}

// changePool runs change with m.mu held, and publishes the result.
func (m *Manager) changePool(name string, change func()) {
	find := func() *berthv1.NodePool {
		all := m.Pools()
		if i := slices.IndexFunc(all, func(p *berthv1.NodePool) bool { return p.GetName() == name }); i >= 0 {
			return all[i]
		}
		return nil
	}
	before := find()
	m.mu.Lock()
	change()
	m.mu.Unlock()
	after := find()
	if proto.Equal(before, after) {
		return
	}
	if text := after.GetProblem(); text != "" && text != notProbed {
		m.log.Warn("cannot use a storage pool", "pool", name, "reason", text, "while", startup.While(func() bool { return find().GetProblem() == text }))
	}
	m.cfg.OnChange()
}

// Controller returns the controller of the declared pools.
func (m *Manager) Controller(cache *resources.Cache) *controller.Controller[controller.Key] {
	return resources.ForKind[*berthv1.StoragePool]{
		Kind: storagekind.StoragePool, Name: "storage-pools", Apply: m.applyPool, Remove: m.removePool,
		Existing: func(_ context.Context, add func(controller.Key)) {
			entries, _ := os.ReadDir(m.poolDir("")) // usually missing
			for _, e := range entries {
				add(controller.Key{Name: e.Name()})
			}
		},
	}.Controller(cache, m.log)
}

// applyPool fetches a pool's credentials again, so that it notices when they are replaced.
func (m *Manager) applyPool(ctx context.Context, r *berthv1.Resource, _ *berthv1.StoragePool) (again time.Duration, _ error) {
	name := r.GetName()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	access, err := m.cfg.Servers.OpenPool(ctx, &berthv1.OpenPoolRequest{NodeId: m.cfg.NodeID, Name: name})
	m.changePool(name, func() {
		p := m.pools[name]
		if p == nil {
			p = &poolState{problem: notProbed}
			m.pools[name] = p
		}
		switch {
		case err == nil:
			p.access = access
		case p.access == nil || problem.Is(err, problem.Denied): // otherwise the last credentials remain in use
			p.access, p.problem = nil, err.Error()
		}
		if p.problem != "" && !problem.Is(err, problem.Denied) {
			again = probeRetry
		}
	})
	m.startProbe(name)
	return again, nil
}

// removePool unmounts a pool. Attached volumes keep their own references to it.
func (m *Manager) removePool(ctx context.Context, key controller.Key) error {
	if key.Name == localPool {
		return nil
	}
	m.changePool(key.Name, func() {
		if m.cfg.Storage[key.Name] == "" {
			delete(m.pools, key.Name)
		} else {
			m.pools[key.Name].access = &berthv1.PoolAccess{Name: key.Name}
		}
	})
	return m.leavePool(ctx, key.Name)
}

func (m *Manager) leavePool(ctx context.Context, name string) error {
	return m.do(ctx, "probe/"+name, func() error {
		if err := lvm.Leave(ctx, m.poolDir(name)); err != nil {
			return err
		}
		return removeMounts(m.poolDir(name))
	})
}

func removeMounts(dir string) error {
	if err := storage.DetachMounts(dir); err != nil {
		return err
	}
	return storage.RemoveDir(dir)
}

// probeOrder reports a pool's capacity and the volumes in it.
func (m *Manager) probeOrder(ctx context.Context, access *berthv1.PoolAccess) (*berthv1.VolumeResult, error) {
	result, err := locked(ctx, m, "probe/"+access.GetName(), func() (*berthv1.VolumeResult, error) {
		backend, err := m.backend(access, false)
		if err != nil {
			return nil, err
		}
		usage, err := backend.Probe(ctx)
		result := &berthv1.VolumeResult{SizeMib: uint64(usage.Bytes >> 20), UsedMib: uint64(usage.Used >> 20)}
		if lister, ok := backend.(storage.Lister); ok && err == nil {
			result.VolumeIds, err = lister.List(ctx)
		}
		if access.GetName() == localPool && err == nil {
			var ids []string
			ids, err = m.directories().List(ctx)
			result.VolumeIds = append(result.VolumeIds, ids...)
		}
		return result, err
	})
	if err != nil || access.GetCephfs() == "" {
		return result, err
	}
	// The filesystem may hang while the images work, so it must neither keep the lock of the node's own probes nor fail this one.
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	shared, err := locked(ctx, m, "list/"+access.GetName(), func() ([]string, error) {
		backend, err := m.backend(access, true)
		if lister, ok := backend.(storage.Lister); ok && err == nil {
			return lister.List(context.WithoutCancel(ctx)) // a mount that takes longer serves the next order
		}
		return nil, err
	})
	if err != nil {
		m.log.Debug("cannot list the shared volumes of a pool", "pool", access.GetName(), "error", err)
	}
	result.VolumeIds = append(result.VolumeIds, shared...)
	return result, nil
}

// formatOrder formats a pool's storage, and probes the pool.
func (m *Manager) formatOrder(ctx context.Context, access *berthv1.PoolAccess, wipe string) (*berthv1.VolumeResult, error) {
	defer m.startProbe(access.GetName())
	return locked(ctx, m, "probe/"+access.GetName(), func() (*berthv1.VolumeResult, error) {
		backend, err := m.backend(access, false)
		if err != nil {
			return nil, err
		}
		formatter, ok := backend.(storage.Formatter)
		if !ok {
			return nil, problem.New(problem.Unsupported, "", "pool %q needs no formatting", access.GetName())
		}
		content, err := formatter.Format(ctx, wipe)
		return &berthv1.VolumeResult{Content: content}, err
	})
}
