package runner

import (
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// driver returns the task's driver.
func (t *task) driver() (drivers.Driver, error) {
	name := t.alloc.taskSpec(t.name).GetDriver()
	if d := t.m.cfg.Driver(name); d != nil {
		return d, nil
	}
	return nil, problem.New(problem.Unavailable, name, "this node has no driver %q", name).
		WithRemedy("constrain the job to nodes that have it (attribute driver.%s)", name)
}

// build returns the driver task for the current desired state.
func (t *task) build() (*drivers.Task, error) {
	s := t.specAfter(t.m.hooks)
	dt, err := s.build()
	dt.ImageDigest = t.pinnedImage(s.task)
	if d := t.m.cfg.Driver(s.task.GetDriver()); d != nil && d.Info().Has(drivers.CapRootFS) {
		dt.KillSignal = s.task.GetKillSignal() // empty selects the image's stop signal
	}
	return dt, err
}

// specAfter returns the task's spec with the results of the given hooks.
func (t *task) specAfter(hooks []hook.Hook) *spec {
	s := t.alloc.spec(t.name)
	s.dirs = t.m.cfg.Layout.dirs(t.key)
	if s.task.SharedStorage() != "" {
		s.dirs.Home = t.m.disks.Home(t.alloc.id, s.task)
	}
	s.variables = variables{t.m.cfg.Catalog, s.alloc.GetNamespace()}
	s.peers = t.m.peersOf(s.alloc.GetNamespace(), s.task)
	t.mu.Lock()
	defer t.mu.Unlock()
	s.stopped = t.rec.Stopped
	s.setCPUs(t.sharedCPUs, t.rec.Phase != store.Running || t.standby.warming)
	if s.alloc.GetAssignment().GetBestEffort() != nil {
		s.bestEffort = &drivers.BestEffort{CPUMaxMilli: t.throttleMilli}
	}
	for _, h := range hooks {
		s.setup.Merge(t.rec.Setup[h.Name()])
	}
	return s
}
