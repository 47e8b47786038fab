package runner

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/agent/internal/storage/disks"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/panics"
	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// maxConcurrentChecks limits the number of concurrent checks on a node.
const maxConcurrentChecks = 64

// Reporter delivers status updates to the servers.
type Reporter interface {
	// Report queues an allocation's latest status. Urgent updates are sent immediately, and others
	// are batched. It does not block, and the message is immutable.
	Report(u *berthv1.AllocStatusUpdate, urgent bool)
	// Forget drops the queued status of an allocation that is no longer assigned.
	Forget(allocID string)
}

// Config configures a Manager.
type Config struct {
	Store    *store.Store
	Layout   Layout
	Reporter Reporter
	Log      *slog.Logger
	// Driver returns the named driver, or nil.
	Driver func(name string) drivers.Driver
	// Node returns the current node, which is immutable.
	Node func() *berthv1.Node
	// Volumes provides the volumes of instances. Only a Manager that starts tasks needs it.
	Volumes disks.Servers
	// Slurm returns the connection to which the commands in Slurm jobs are relayed.
	Slurm func() (grpc.ClientConnInterface, error)
	// Shim is agent.Config.Shim.
	Shim func() string
	// PoolShares returns the shared directories of the node's pool. It may be nil.
	PoolShares func() []string
	// TakeOver opens the migration control stream to the agent of an allocation's predecessor.
	TakeOver func(ctx context.Context, allocID string) (Talk, error)
	// Drainer returns the client that drains allocations. It may be nil.
	Drainer func() Drainer
	// Catalog provides services and variables. It may be nil.
	Catalog *discovery.Catalog
	// Hooks run after the directories exist, and before artifacts and templates.
	Hooks []hook.Hook
	// Egress is the access policy for artifact URLs.
	Egress *egress.Policy
	// Peers returns a task's access to the images of other nodes, or nil. It may be nil.
	Peers func(namespace string, task *berthv1.Task) drivers.BlobFetcher
	// Rebooted is set if the host has rebooted since the agent last ran.
	Rebooted bool
	// MaxDead is how many terminated allocations keep their directories, by default 50.
	MaxDead int
	// MaxDiskPercent is the disk usage above which the directories of terminated allocations are
	// deleted after an hour, by default 80. Under disk pressure they are deleted immediately.
	MaxDiskPercent int
	// Disk is the policy that WatchDisk applies.
	Disk DiskPolicy
	// Prober replaces package health's probers in tests.
	Prober func(c *berthv1.Check, t health.Target) health.Prober
	// Fault is a test hook that simulates a crash of a task's goroutine at a named point.
	Fault func(point string) error
}

// Manager owns a node's allocations. Its methods may be called concurrently with Run.
type Manager struct {
	cfg Config
	log *slog.Logger

	hooks     []hook.Hook
	disks     *disks.Manager
	checks    *health.Pool
	cpuOwners cpuOwners
	pagingOut chan struct{}  // a semaphore for the tasks that are being paged out
	ticks     sync.WaitGroup // the allocations' alarms; Run waits for them

	diskPressure atomic.Bool
	routed       atomic.Pointer[berthv1.RoutedServices] // nil until a server has sent them

	mu             sync.Mutex
	ctx            context.Context // Run's context; nil before Run
	wg             sync.WaitGroup  // all goroutines; Run waits for them
	allocs         map[string]*alloc
	jobs           map[store.JobKey]*berthv1.Job
	refused        map[string]assignedAlloc
	removing       int           // unassigned allocations that are not deleted yet
	stopping       bool          // StopAll was called; no new allocations are accepted
	disconnectedAt time.Time     // time of the last server contact; zero while connected
	revision       uint64        // revision of the latest assignments
	wake           chan struct{} // wakes housekeeping
}

// New returns a Manager, and starts nothing.
func New(cfg Config) *Manager {
	if cfg.MaxDead == 0 {
		cfg.MaxDead = 50
	}
	if cfg.MaxDiskPercent == 0 {
		cfg.MaxDiskPercent = 80
	}
	if cfg.Catalog == nil {
		cfg.Catalog = discovery.New()
	}
	m := &Manager{
		cfg: cfg, log: cfg.Log, checks: health.NewPool(maxConcurrentChecks),
		cpuOwners: cpuOwners{cpus: map[*task]topology.CPUSet{}},
		allocs:    map[string]*alloc{}, jobs: map[store.JobKey]*berthv1.Job{}, refused: map[string]assignedAlloc{},
		wake: make(chan struct{}, 1), pagingOut: make(chan struct{}, maxPagingOut),
	}
	m.disks = m.newDiskManager()
	m.hooks = m.orderedHooks()
	return m
}

// Restore loads the stored allocations. Call it once, before Run.
func (m *Manager) Restore() error {
	c, err := m.cfg.Store.Load()
	if err != nil {
		return fmt.Errorf("loading the node's assignments: %w", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, j := range c.Jobs {
		m.jobs[store.KeyOf(j)] = j
	}
	for _, def := range c.Allocs {
		a := newAlloc(m, assignedAlloc{def, m.jobs[store.KeyFor(def)]}, c)
		if a.removed = c.Removed[a.id]; a.removed {
			m.removing++
		}
		m.allocs[a.id] = a
	}
	for _, u := range c.Reports {
		for _, i := range u.GetServices() {
			if m.cfg.Rebooted && i.GetReady() {
				i.Ready, i.Reason = false, "the host was rebooted"
			}
		}
		m.cfg.Reporter.Report(u, true)
	}
	if len(c.Allocs) > 0 {
		m.log.Info("restored the stored assignments", "allocs", len(c.Allocs), "rebooted", m.cfg.Rebooted)
	}
	return nil
}

// Run runs the allocations until ctx is cancelled, and then waits for its goroutines. Workloads
// keep running.
func (m *Manager) Run(ctx context.Context) error {
	m.updateSharedCPUs()
	m.mu.Lock()
	m.ctx = ctx
	for _, a := range m.allocs {
		m.launch(a)
	}
	m.mu.Unlock()
	m.wg.Go(func() {
		for panics.Catch(m.log, panics.Runner, func() { m.disks.Run(ctx) }) != nil && ctx.Err() == nil {
			delay.Sleep(ctx, maxRetry)
		}
	})
	m.housekeeping(ctx)
	m.wg.Wait()
	m.mu.Lock()
	for _, a := range m.allocs {
		a.stopTimers()
	}
	m.mu.Unlock()
	m.checks.Wait()
	m.ticks.Wait()
	return nil
}

// launch starts an allocation's goroutines. The caller holds mu, and Run must be running. launch
// is idempotent, because both Run and Apply see an allocation that is added while Run starts.
func (m *Manager) launch(a *alloc) {
	if a.launched {
		return
	}
	a.launched = true
	_ = a.guard(func() {
		if cur := a.current(); wantsStop(cur) || a.removed {
			a.stop(stopReason(cur), !a.removed && cur.GetStatus() != berthv1.Alloc_lost)
		}
		a.startTimers()
	})
	for _, t := range a.tasks {
		m.wg.Go(func() {
			t.run(m.ctx)
			m.guard(a.maybeCleanUp)
		})
	}
	if a.invalid != "" {
		a.resendStatus(nil)
	}
	if len(a.tasks) == 0 {
		m.wg.Go(func() { m.guard(a.maybeCleanUp) })
	}
}

func stopReason(a *berthv1.Alloc) string {
	if a.GetDesiredReason() != "" {
		return a.GetDesiredReason()
	}
	return "stopped by the servers"
}

// updateSharedCPUs recomputes the shared CPU pool and notifies the affected tasks.
func (m *Manager) updateSharedCPUs() {
	m.mu.Lock()
	var grants []*berthv1.Assignment
	var live []*alloc
	for _, a := range m.allocs {
		if !a.terminal() {
			live = append(live, a)
			grants = append(grants, a.current().GetAssignment())
		}
	}
	m.mu.Unlock()
	p := newSharedPool(m.cfg.Node().GetHardware(), grants)
	for _, a := range live {
		if p.all.Empty() && len(p.cells) > 0 && a.current().GetAssignment().GetBestEffort() != nil {
			a.evict("all of the node's CPUs are exclusive or reserved", true)
			continue
		}
		for _, t := range a.tasks {
			var shared string
			if a.guard(func() { shared = p.sharedFor(a.spec(t.name).heldGrant()) }) != nil {
				continue
			}
			t.mu.Lock()
			changed := t.sharedCPUs != shared
			t.mu.Unlock()
			if changed {
				t.updateAndWake(func() { t.outdated, t.updateAt, t.sharedCPUs = true, time.Time{}, shared })
			}
		}
	}
}

func (a *alloc) current() *berthv1.Alloc {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.cur
}

// fault calls the test failpoint with the given name, if one is configured.
func (m *Manager) fault(point string) error {
	if m.cfg.Fault == nil {
		return nil
	}
	return m.cfg.Fault(point)
}

// wakeHousekeeping schedules a housekeeping pass without blocking.
func (m *Manager) wakeHousekeeping() {
	wake.Signal(m.wake)
}
