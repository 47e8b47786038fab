package overcommit

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
)

// The kernel merges the pages of all mergeable processes with each other, and a write to a merged page is measurably slow.
// A process could thereby probe another's memory. So only one project's memory may be mergeable on a host, and a tenant's
// container counts as mergeable, because it can call madvise itself.

// project identifies a project by its name and ID. The empty value is no project.
type project string

// minMerged is the number of VMs from which a project gains enough from merging.
const minMerged = 2

// chooseProject returns the project whose VMs should be mergeable, or why there is none. It keeps the current one until
// another has over twice as many VMs, because a change unmerges everything.
func chooseProject(r *reading) (chosen project, obstacle string) {
	counts, current := map[project]int{}, project("")
	for _, v := range r.vms {
		if v.overcommitted > 0 {
			counts[v.project]++
		}
		if v.Mergeable {
			current = v.project
		}
	}
	obstacle, best := "no project has two overcommitted VMs on the node", 0
	for _, p := range slices.Sorted(maps.Keys(counts)) {
		weight := 2 * counts[p]
		if p == current {
			weight = 2*weight + 1
		}
		switch {
		case counts[p] < minMerged:
		case len(r.exposed) > 1 || len(r.exposed) == 1 && !r.exposed[p]:
			obstacle = "another project runs a container, a process or a VM of an earlier release on the node"
		case weight > best:
			chosen, best = p, weight
		}
	}
	if chosen != "" {
		return chosen, ""
	}
	return "", obstacle
}

// merger keeps one project's VMs mergeable.
type merger struct {
	// mu orders the start of tasks against the start of merging. It covers writes to ksmd, but no call of a driver.
	mu   sync.Mutex
	ksmd ksmd
	// project is the one whose VMs may be mergeable. known is false until all VMs have been examined.
	project project
	known   bool
	// starts counts the calls of admit. A reading is outdated if it has changed since.
	starts uint64
}

// admit runs before a task starts that can make its memory mergeable. It stops ksmd unless the task's project is the one that
// merges, and reports whether the governor must take another look. enabled is the pool's setting.
func (m *merger) admit(p project, enabled bool) (conflict bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.starts++
	if m.known && (m.project == "" || m.project == p) || !m.known && !enabled && !m.ksmd.overridden() {
		return false, nil
	}
	return true, m.ksmd.setRunning(false)
}

func (m *merger) startCount() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.starts
}

var (
	// errOutdated means that a task has started since the reading.
	errOutdated      = errors.New("a task has just started")
	errCannotUnmerge = errors.New("the node lacks the memory to unmerge VMs that may no longer be merged")
)

// unlessOutdated calls change with the lock held, unless the count of starts has changed.
func (m *merger) unlessOutdated(starts uint64, change func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.starts != starts {
		return errOutdated
	}
	return change()
}

// apply makes the overcommitted VMs of p mergeable, after unmerging all others. p may be empty. starts is the startCount from
// before the reading. After an error, ksmd merges nothing that it must not, and apply should be repeated.
func (m *merger) apply(ctx context.Context, r *reading, p project, starts uint64) error {
	wanted := func(v *vm) bool { return v.project == p && v.overcommitted > 0 }
	for _, v := range r.vms {
		if v.Mergeable && !wanted(v) {
			if err := m.unmerge(ctx, r, v); err != nil {
				return err
			}
		}
	}
	if r.incomplete {
		return errors.New("a VM does not respond")
	}
	err := m.unlessOutdated(starts, func() error {
		if m.project, m.known = p, true; p == "" {
			return m.ksmd.restore()
		}
		return nil
	})
	if err != nil || p == "" {
		return err
	}
	for _, v := range r.vms {
		if wanted(v) && !v.Mergeable {
			if err := v.driver.SetMergeable(ctx, v.id, true); err != nil {
				return err
			}
			v.Mergeable = true
		}
	}
	return m.unlessOutdated(starts, func() error { return m.ksmd.setRunning(true) })
}

// unmerge stops ksmd, and then unmerges a VM if the host has the memory for the copies of its pages.
func (m *merger) unmerge(ctx context.Context, r *reading, v *vm) error {
	m.mu.Lock()
	err := m.ksmd.setRunning(false)
	m.mu.Unlock()
	if err != nil {
		return err
	}
	needed := min(m.ksmd.mergedMiB(), v.size)
	if needed > 0 && needed > r.available-r.watermarks().floor {
		return errCannotUnmerge
	}
	if err := v.driver.SetMergeable(ctx, v.id, false); err != nil {
		return err
	}
	v.Mergeable, r.available = false, r.available-needed
	return nil
}
