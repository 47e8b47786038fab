package runner

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// driverGrace is how long a driver may take for a task at host shutdown, in addition to the task's
// kill_timeout.
const driverGrace = 30 * time.Second

const reasonHostShutdown = "the host was shut down"

// The stages of a host shutdown. Each serves the allocations of the earlier ones.
const (
	stageWorkloads = iota
	stageSystem    // system jobs, load balancers and peer gateways
	stageStorage   // the plugins of attached volumes
	stages
)

// Shutdown holds the steps of a host shutdown that do not go through Config.Driver.
type Shutdown struct {
	// Stop stops the task in a driver's state directory if it knows how, and reports whether it did.
	Stop func(ctx context.Context, alloc, stateDir string) (bool, error)
	// Release releases the volumes of an allocation whose tasks have exited.
	Release func(ctx context.Context, alloc string) error
	// StorageJobs holds the jobs, as NAMESPACE/NAME, that Release depends on.
	StorageJobs map[string]bool
}

// ShutDown stops all tasks before the host powers off, and returns how many it stopped through
// Config.Driver. Call it after Restore, instead of Run. The next agent starts the tasks again,
// whatever their exit status. A failure does not keep the other tasks from being stopped.
func (m *Manager) ShutDown(ctx context.Context, s Shutdown) (stopped int, err error) {
	run := &shutdownRun{Shutdown: s}
	var byStage [stages][]*alloc
	known := map[string]bool{}
	var wg sync.WaitGroup
	for _, a := range m.allocs {
		byStage[s.stageOf(a)] = append(byStage[s.stageOf(a)], a)
		for _, t := range a.tasks {
			if t.mayBeRunning() {
				known[m.cfg.Layout.dirs(t.key).State] = true
				wg.Go(func() { run.note(t.describe(), t.markShutdown()) })
			}
		}
	}
	wg.Wait()
	dirs, _ := fs.Glob(os.DirFS(m.cfg.Layout.Data), "private/*/*/state") // the pattern is valid
	for _, dir := range dirs {
		if path := filepath.Join(m.cfg.Layout.Data, dir); !known[path] { // the store may have been lost
			wg.Go(func() {
				_, err := s.Stop(ctx, strings.Split(dir, "/")[1], path)
				run.note(dir, err)
			})
		}
	}
	for _, allocs := range byStage {
		for _, a := range allocs {
			wg.Go(func() { run.stopAlloc(ctx, a) })
		}
		wg.Wait()
	}
	return run.stopped, run.err
}

func (s Shutdown) stageOf(a *alloc) int {
	switch {
	case s.StorageJobs[a.cur.GetNamespace()+"/"+a.cur.GetJob()]:
		return stageStorage
	case a.job.GetType() == berthv1.Job_system, tenantnet.IsProxyName(a.cur.GetJob()):
		return stageSystem
	}
	return stageWorkloads
}

// shutdownRun collects the results of a host shutdown.
type shutdownRun struct {
	Shutdown

	mu      sync.Mutex
	stopped int
	err     error
}

func (r *shutdownRun) note(object string, err error) {
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if err = fmt.Errorf("%s: %w", object, err); r.err != nil {
			err = fmt.Errorf("%w; %w", r.err, err) // the CLI prints one line
		}
		r.err = err
	}
}

// stopAlloc stops an allocation's tasks in the order of their lifecycle, and releases its volumes.
func (r *shutdownRun) stopAlloc(ctx context.Context, a *alloc) {
	for _, step := range stopOrder(a.members()) {
		var wg sync.WaitGroup
		for _, i := range step {
			if t := a.tasks[i]; t.mayBeRunning() {
				wg.Go(func() { r.note(t.describe(), r.stopTask(ctx, t)) })
			}
		}
		wg.Wait()
	}
	r.note("allocation "+a.id, r.Release(ctx, a.id))
}

// stopOrder returns the indexes of a group's tasks. The tasks of one step stop concurrently.
func stopOrder(group []member) (steps [][]int) {
	dead := &berthv1.TaskState{Phase: berthv1.TaskState_dead}
	for i := range group {
		group[i].state = nil
	}
	for !all(group, member.dead) {
		var step []int
		for i, m := range group {
			if !m.dead() && (!m.role.sidecar() || sidecarMayStop(group, i)) {
				step = append(step, i)
			}
		}
		if len(step) == 0 {
			break
		}
		for _, i := range step {
			group[i].state = dead
		}
		steps = append(steps, step)
	}
	return steps
}

func (r *shutdownRun) stopTask(ctx context.Context, t *task) error {
	dt, _ := t.build() // unresolved values do not matter to a running task
	driverCtx, cancel := context.WithTimeout(ctx, dt.KillTimeout+driverGrace)
	defer cancel()
	d, err := t.driver()
	if err == nil {
		err = d.Recover(driverCtx, dt, t.rec.Handle)
	}
	if err == nil {
		t.prepareStop(driverCtx, d, dt)
	}
	if done, err := r.Stop(ctx, t.key.Alloc, dt.Dirs.State); done || t.isVM() {
		return err
	}
	if err == nil {
		err = d.Stop(driverCtx, dt.ID, dt.KillSignal, dt.KillTimeout)
	}
	switch {
	case problem.Is(err, problem.NotFound):
		return nil
	case err != nil:
		return err
	}
	r.mu.Lock()
	r.stopped++
	r.mu.Unlock()
	if t.unsaved { // without its exit status, the next agent finds the task lost
		return d.Remove(driverCtx, dt, t.rec.Handle)
	}
	return nil
}

func (t *task) mayBeRunning() bool {
	return t.rec.Phase == store.Starting || t.rec.Phase == store.Running
}

// isVM reports whether the task is a VM. Shutdown.Stop records no exit for it, and leaves a
// suspended one alone.
func (t *task) isVM() bool { return t.alloc.taskSpec(t.name).GetDriver() == "qemu" }

func (t *task) describe() string {
	return fmt.Sprintf("task %q of job %q", t.name, t.alloc.cur.GetJob())
}

// markShutdown stores that the task's exit from now on is due to the shutdown.
func (t *task) markShutdown() error {
	if t.isVM() || !t.rec.HostShutdown.IsZero() {
		return nil
	}
	t.rec.HostShutdown = time.Now()
	err := t.m.cfg.Store.SaveTask(t.key, t.rec, func() *berthv1.AllocStatusUpdate { return nil })
	t.unsaved = err != nil
	return err
}

// recoverAfterShutdown ends the run of a recovered task that a host shutdown has marked. Only a
// task that had exited before keeps its exit status.
func (t *task) recoverAfterShutdown(ctx context.Context, d drivers.Driver, dt *drivers.Task) error {
	var exit *drivers.Exit
	err := d.Stop(ctx, dt.ID, dt.KillSignal, dt.KillTimeout) // the shutdown may have been aborted
	if err == nil {
		exit, err = d.Wait(ctx, dt.ID)
	}
	switch {
	case wasCancelled(ctx, err):
		return nil
	case err != nil && !problem.Is(err, problem.NotFound):
		t.retry(ctx, "recover", err)
		return nil
	case err == nil && !exit.At.IsZero() && exit.At.Before(t.rec.HostShutdown):
		t.recordEnd(exit)
		return t.commit("exited")
	}
	return t.recordLoss()
}
