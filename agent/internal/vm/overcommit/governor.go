// Package overcommit protects a node whose VMs may use more memory than they have reserved.
//
// Overcommitted VMs share the memory that is not reserved in full for other work. When that runs low, the governor inflates
// balloons, then reports a shortage so that the leader moves VMs away, and finally pauses the VMs that still grow. Only the
// moves need a server. It also lets the kernel merge the pages of one project's VMs.
//
// Balloons, pauses and mergeability are read back from the drivers, so a restarted agent continues where the last one stopped.
// After one pass at its start, the governor measures nothing unless the node's pool or one of its VMs is overcommitted.
// Package agent runs it.
package overcommit

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// The period of measurements is urgentInterval near a shortage, activeInterval with overcommitted VMs, and otherwise
	// reportInterval, at which the leader also gets a report.
	urgentInterval, activeInterval, reportInterval = time.Second, 2 * time.Second, 10 * time.Second
	// changeTimeout limits the changes of one step. Unmerging copies pages, and continues after it.
	changeTimeout = 5 * time.Second
)

// Runner runs the node's allocations.
type Runner interface {
	// LiveJobs yields the allocations that have not ended, with their jobs.
	LiveJobs() iter.Seq2[*berthv1.Alloc, *berthv1.Job]
	// Running returns a started task and its driver.
	Running(allocID, task string) (drivers.Driver, *drivers.Task, error)
}

// Config configures a Governor.
type Config struct {
	// Root is prepended to the paths of proc and sys.
	Root    string
	DataDir string
	Node    func() *berthv1.Node
	// Policy returns the policy of the node's pool, or nil.
	Policy func() *berthv1.NodePoolPolicy
	Submit func(report *berthv1.UsageReport, urgent bool)
	Log    *slog.Logger
}

// Governor manages the memory of a node's VMs. It is also an allocation hook, to act before a task starts.
type Governor struct {
	hook.SetupOnly
	cfg     Config
	changed chan struct{} // capacity 1
	merger  merger
	latest  atomic.Pointer[berthv1.NodeMemory]

	runner   Runner
	decider  decider
	targets  map[string]int64 // the balloon sizes that were last requested, by task ID
	reportAt time.Time
	warned   bool // of errCannotUnmerge
}

// New returns a governor, and starts nothing.
func New(cfg Config) *Governor {
	k := ksmd{dir: filepath.Join(cfg.Root, "sys/kernel/mm/ksm"), undo: filepath.Join(cfg.DataDir, "ksm-run")}
	return &Governor{cfg: cfg, changed: make(chan struct{}, 1), merger: merger{ksmd: k}}
}

// Name implements hook.Hook.
func (*Governor) Name() string { return "memory" }

// PerTask implements hook.PerTask.
func (*Governor) PerTask() {}

// Setup implements hook.Hook.
func (g *Governor) Setup(_ context.Context, t *hook.Task) (_ hook.Result, err error) {
	conflict := false
	if canMerge(t.Job, t.Spec) {
		conflict, err = g.merger.admit(projectOf(t.Job), g.cfg.Policy().GetMergeVmMemory())
	}
	if conflict || t.Assigned.GetAssignment().OvercommittedMiB() > 0 {
		g.Wake()
	}
	return hook.Result{}, hook.Transient(err)
}

// Wake makes the governor read its policy and measure again. It does not block.
func (g *Governor) Wake() { wake.Signal(g.changed) }

// Latest returns the last measurement, or nil if the node overcommits nothing.
func (g *Governor) Latest() *berthv1.NodeMemory { return g.latest.Load() }

// Run governs the runner's tasks until ctx is cancelled.
func (g *Governor) Run(ctx context.Context, runner Runner) {
	g.runner = runner
	for {
		var due <-chan time.Time
		if wait := g.step(ctx); wait > 0 {
			due = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-g.changed:
		case <-due:
		}
	}
}

// step measures the node, acts, and returns the time until the next step, or 0 if there is nothing to govern.
func (g *Governor) step(ctx context.Context) time.Duration {
	policy, starts := g.cfg.Policy(), g.merger.startCount()
	overcommitted, hasVMs := g.survey()
	active := overcommitted || policy.GetVmMemoryRatio() > 1
	r := &reading{}
	if active || hasVMs {
		r = g.measureTasks(ctx)
	}
	var hostErr error
	r.host, hostErr = readHost(g.cfg.Root, g.cfg.Node().GetHardware().GetCells())
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	d, settled := &decision{}, true
	if hostErr == nil { // otherwise the memory is unknown, and balloons and pauses stay as they are
		d = g.decider.decide(r, time.Now())
		settled = g.apply(ctx, r, d)
	} else if active {
		g.cfg.Log.Debug("cannot measure the host's memory", "error", hostErr)
	}
	obstacle, err := g.merge(ctx, r, policy, starts)
	if active && hostErr == nil {
		g.publish(r, d, obstacle)
	} else {
		g.latest.Store(nil)
	}
	switch {
	case d.urgent:
		return urgentInterval
	case overcommitted || !settled || err != nil:
		return activeInterval
	case active:
		return reportInterval
	}
	return 0
}

// survey reports whether the node has overcommitted VMs, and whether it has any VMs.
func (g *Governor) survey() (overcommitted, hasVMs bool) {
	for a, job := range g.runner.LiveJobs() {
		overcommitted = overcommitted || a.GetAssignment().OvercommittedMiB() > 0
		for _, t := range job.GroupNamed(a.GetGroup()).GetTasks() {
			hasVMs = hasVMs || t.HasVirtualCPUs()
		}
	}
	return overcommitted, hasVMs
}

// apply sets the balloons and pauses, and reports whether all calls have succeeded. A VM that resumes finds its balloon set.
func (g *Governor) apply(ctx context.Context, r *reading, d *decision) bool {
	var failures error
	targets := map[string]int64{}
	for _, v := range r.vms {
		size, requested := d.balloons[v], g.targets[v.id]
		if targets[v.id] = requested; size != requested || size != int64(v.BalloonMiB) {
			err := v.driver.SetBalloon(ctx, v.id, uint64(size))
			if failures = errors.Join(failures, err); err == nil {
				targets[v.id] = size
			}
		}
		if held := d.held[v]; held != v.Held {
			err := v.driver.SetHeld(ctx, v.id, held)
			if failures = errors.Join(failures, err); err == nil {
				v.Held = held
				g.cfg.Log.Warn("paused or resumed a VM because of the node's memory", "task", v.id, "paused", held)
			}
		}
	}
	if g.targets = targets; failures != nil {
		g.cfg.Log.Debug("cannot change the memory of a VM", "error", failures)
	}
	return failures == nil
}

// merge applies the pool's setting for KSM, and returns why it has no effect.
func (g *Governor) merge(ctx context.Context, r *reading, policy *berthv1.NodePoolPolicy, starts uint64) (obstacle string, err error) {
	var p project
	if policy.GetMergeVmMemory() {
		if obstacle = "the kernel has no KSM"; g.merger.ksmd.supported() {
			p, obstacle = chooseProject(r)
		}
	}
	if err = g.merger.apply(ctx, r, p, starts); err != nil && !errors.Is(err, errOutdated) {
		g.cfg.Log.Debug("cannot change which VMs are mergeable", "error", err)
		obstacle = err.Error()
	}
	stuck := errors.Is(err, errCannotUnmerge)
	if stuck && !g.warned { // a node that overcommits nothing reports no obstacle
		g.cfg.Log.Warn("ksmd stays stopped until the node has more free memory", "error", err)
	}
	g.warned = stuck
	return obstacle, err
}

func (g *Governor) publish(r *reading, d *decision, mergeObstacle string) {
	m := r.report(d)
	m.MergedMib, m.MergeObstacle = uint64(g.merger.ksmd.mergedMiB()), mergeObstacle
	previous := g.latest.Swap(m)
	if d.urgent || len(m.GetVms()) != len(previous.GetVms()) || previous.GetShortageMib() > 0 || time.Since(g.reportAt) >= reportInterval {
		g.cfg.Submit(&berthv1.UsageReport{Memory: m}, false)
		g.reportAt = time.Now()
	}
}
