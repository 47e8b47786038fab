package runner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// AllocInfo describes an allocation for serving user requests.
type AllocInfo struct {
	ID    string
	Tasks []string
	// Dir is the directory that users can read. It contains Logs.
	Dir, Logs string
	Ended     bool
	// Ending is closed when the last task of an allocation that had not ended terminates. It may be nil.
	Ending <-chan struct{}
}

// Find returns the allocation with this ID or unique prefix.
func (m *Manager) Find(prefix string) (*AllocInfo, error) {
	a, err := m.find(prefix)
	if err != nil {
		return nil, err
	}
	ending := a.nextEnd() // before terminal, so that no end is missed
	info := &AllocInfo{ID: a.id, Dir: m.cfg.Layout.AllocDir(a.id), Logs: m.cfg.Layout.LogsDir(a.id), Ended: a.terminal(), Ending: ending}
	for _, t := range a.tasks {
		info.Tasks = append(info.Tasks, t.name)
	}
	if len(a.tasks) == 0 { // terminated before the store was rebuilt
		for _, st := range a.current().GetTasks() {
			info.Tasks = append(info.Tasks, st.GetTask())
		}
	}
	return info, nil
}

// NamespaceOf returns the namespace of the allocation with this ID or unique prefix, or "".
func (m *Manager) NamespaceOf(prefix string) string {
	a, err := m.find(prefix)
	if err != nil {
		return ""
	}
	return a.current().GetNamespace()
}

func (m *Manager) find(prefix string) (*alloc, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a, ok := m.allocs[prefix]; ok {
		return a, nil
	}
	var found *alloc
	for id, a := range m.allocs {
		if prefix == "" || !strings.HasPrefix(id, prefix) {
			continue
		}
		if found != nil {
			return nil, problem.New(problem.Invalid, prefix, "the prefix matches several allocations on this node").WithRemedy("use a longer prefix")
		}
		found = a
	}
	if found == nil {
		return nil, problem.New(problem.NotFound, prefix, "there is no such allocation on this node")
	}
	return found, nil
}

// Running returns the driver and the driver task of a running task.
func (m *Manager) Running(prefix, name string) (drivers.Driver, *drivers.Task, error) {
	a, err := m.find(prefix)
	if err != nil {
		return nil, nil, err
	}
	ts, err := a.selectTasks(name)
	if err != nil {
		return nil, nil, err
	}
	if name == "" {
		ts = slices.DeleteFunc(slices.Clone(ts), func(t *task) bool { return a.taskSpec(t.name).IsMeshSidecar() })
	}
	if len(ts) != 1 {
		return nil, nil, problem.New(problem.Invalid, "task", "the allocation has %d tasks: %s", len(ts), a.taskNames()).WithRemedy("specify one")
	}
	t := ts[0]
	if !a.isStarted(t.name) {
		return nil, nil, problem.New(problem.Conflict, t.name, "the task is not running")
	}
	d, err := t.driver()
	if err != nil {
		return nil, nil, err
	}
	dt, _ := t.build()
	return d, dt, nil
}

// isStarted reports whether a task's published state is started.
func (a *alloc) isStarted(name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.states[name].GetPhase() == berthv1.TaskState_started
}

// selectTasks returns the named task, or all tasks for "".
func (a *alloc) selectTasks(name string) ([]*task, error) {
	if name == "" {
		return a.tasks, nil
	}
	if t := a.find(name); t != nil {
		return []*task{t}, nil
	}
	return nil, problem.New(problem.NotFound, name, "the allocation has no such task").WithRemedy("its tasks are %s", a.taskNames())
}

func (a *alloc) taskNames() string {
	var names []string
	for _, t := range a.tasks {
		names = append(names, t.name)
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// Restart restarts a task, or all tasks for "". It does not wait for the restart.
func (m *Manager) Restart(prefix, name string) error {
	a, err := m.find(prefix)
	if err != nil {
		return err
	}
	ts, err := a.selectTasks(name)
	if err != nil {
		return err
	}
	if a.terminal() {
		return problem.New(problem.Conflict, a.id, "the allocation has terminated and cannot be restarted")
	}
	for _, t := range ts {
		t.updateAndWake(func() { t.restart = reasonUserRestart })
	}
	return nil
}

// Signal sends a signal to a task, or to every running one for "".
func (m *Manager) Signal(ctx context.Context, prefix, name, signal string) error {
	a, err := m.find(prefix)
	if err != nil {
		return err
	}
	ts, err := a.selectTasks(name)
	if err != nil {
		return err
	}
	sent := 0
	for _, t := range ts {
		if !a.isStarted(t.name) {
			continue
		}
		d, err := t.driver()
		if err != nil {
			return err
		}
		s, ok := drivers.As[drivers.Signaler](d, drivers.CapSignal)
		if !ok {
			return problem.New(problem.Unsupported, t.name, "the driver %q cannot send signals", d.Info().Name)
		}
		if err := s.Signal(ctx, taskID(a.id, t.name), signal); err != nil {
			return fmt.Errorf("sending %s to task %s: %w", signal, t.name, err)
		}
		sent++
	}
	if sent == 0 {
		return problem.New(problem.Conflict, a.id, "no matching task is running")
	}
	return nil
}

// StopAll stops all workloads, and returns when they have exited or ctx is cancelled. No new
// allocations are accepted afterwards. Run must be running.
func (m *Manager) StopAll(ctx context.Context, reason string) error {
	return m.StopAllExcept(ctx, reason, nil)
}

// StopAllExcept is like StopAll, but leaves the allocations of some jobs, given as NAMESPACE/NAME, running.
func (m *Manager) StopAllExcept(ctx context.Context, reason string, jobs map[string]bool) error {
	m.mu.Lock()
	m.stopping = true
	all := slices.Collect(maps.Values(m.allocs))
	m.mu.Unlock()
	all = slices.DeleteFunc(all, func(a *alloc) bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return jobs[a.cur.GetNamespace()+"/"+a.cur.GetJob()]
	})
	for _, a := range all {
		a.stop(reason, false)
	}
	for _, a := range all {
		for _, t := range a.tasks {
			select {
			case <-t.done:
			case <-ctx.Done():
				return problem.New(problem.Timeout, store.TaskKey{Alloc: a.id, Task: t.name}.Alloc, "not every workload has stopped: %w", ctx.Err())
			}
		}
	}
	return nil
}
