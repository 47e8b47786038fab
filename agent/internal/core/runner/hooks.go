package runner

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/hook/dirs"
	"github.com/berthd/berth/agent/internal/network/netns"
	"github.com/berthd/berth/agent/internal/security/identity"
	"github.com/berthd/berth/agent/internal/security/svid"
	"github.com/berthd/berth/agent/internal/workload/account"
	"github.com/berthd/berth/agent/internal/workload/artifacts"
	"github.com/berthd/berth/agent/internal/workload/checkpoint"
	"github.com/berthd/berth/agent/internal/workload/interactive"
	"github.com/berthd/berth/agent/internal/workload/payload"
	"github.com/berthd/berth/agent/internal/workload/ranks"
	"github.com/berthd/berth/agent/internal/workload/slurm"
	"github.com/berthd/berth/agent/internal/workload/templates"
)

// orderedHooks returns all hooks in setup order.
func (m *Manager) orderedHooks() []hook.Hook {
	gangs := ranks.Hook{Catalog: m.cfg.Catalog, Log: m.log, InNamespace: func(path string, f func() error) error { return netns.Namespace(path).Do(f) }}
	return slices.Concat(
		[]hook.Hook{dirs.Hook{}, m.disks},
		m.cfg.Hooks,
		[]hook.Hook{interactive.Hook{}},
		[]hook.Hook{&identity.Hook{Catalog: m.cfg.Catalog}, &svid.Hook{Catalog: m.cfg.Catalog}},
		[]hook.Hook{gangs, checkpoint.Hook{}, payload.Hook{}, artifacts.Hook{Egress: m.cfg.Egress}, &templates.Hook{Catalog: m.cfg.Catalog}},
		[]hook.Hook{slurm.Hook{Ranks: gangs, API: m.cfg.Slurm}, account.Hook{
			Program: account.Program(m.cfg.Shim, filepath.Join(m.cfg.Layout.Data, "berth-shim")), PoolShares: m.cfg.PoolShares,
		}},
	)
}

func (l Layout) hookDir(alloc string, h hook.Hook) string {
	return filepath.Join(l.privateDir(alloc), ".hooks", h.Name())
}

// teardown runs every hook's Teardown in reverse order. It stops at the first error, because
// later hooks build on earlier ones.
func (m *Manager) teardown(ctx context.Context, a hook.Alloc) error {
	for _, h := range slices.Backward(m.hooks) {
		a.StateDir = m.cfg.Layout.hookDir(a.ID, h)
		if err := h.Teardown(ctx, &a); err != nil {
			return fmt.Errorf("%s: %w", h.Name(), err)
		}
	}
	return nil
}

// allocHooks coordinates the hook calls of an allocation's tasks.
type allocHooks struct {
	busy chan struct{} // semaphore of capacity 1, held during a call

	mu       sync.Mutex
	finished map[string]bool // tasks that will not start again
}

// call runs f, which calls a method of h. Unless h is PerTask, it first waits for the other tasks'
// hook calls to finish.
func (s *allocHooks) call(ctx context.Context, h hook.Hook, f func() error) error {
	if _, ok := h.(hook.PerTask); !ok {
		select {
		case s.busy <- struct{}{}:
			defer func() { <-s.busy }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return f()
}

// finish records that a task will not start again, and returns the number of such tasks.
func (s *allocHooks) finish(task string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.finished == nil {
		s.finished = map[string]bool{}
	}
	s.finished[task] = true
	return len(s.finished)
}

// release tears the allocation down if task is the last one to finish. It runs before the task is
// stored as dead, so it is repeated after a crash, and the grants are held until it has succeeded.
func (a *alloc) release(ctx context.Context, task string) error {
	if a.hooks.finish(task) < len(a.tasks) {
		return nil
	}
	return a.m.teardown(ctx, a.forHooks(a.spec("")))
}

func (a *alloc) forHooks(s *spec) hook.Alloc {
	return hook.Alloc{ID: a.id, Node: s.node, Assigned: s.alloc, Job: s.job, Group: s.group, Fail: a.interrupt}
}

// errFault marks the error of a failpoint inside a hook.
var errFault = errors.New("failpoint")

func (m *Manager) hookFault(point string) error {
	if err := m.fault(point); err != nil {
		return errors.Join(errFault, err)
	}
	return nil
}
