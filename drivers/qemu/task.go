package qemu

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/qemu/qmp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// task is the driver's in-memory state of a task.
type task struct {
	id  string
	d   *Driver
	dir stateDir
	// spec is the task as first tracked; use it only for fields that never change. latest is the
	// current version, guarded by opLock.
	spec, latest *drivers.Task
	config       *berthv1.QemuConfig
	group        *cgroup.Group
	watchers     *watchers

	// exited is closed when exit is set, or when the task is removed (exit stays nil).
	exited chan struct{}
	exit   *drivers.Exit
	once   sync.Once
	// opLock, the operation lock, serializes changes to the VM by Control, Stop and the
	// supervisor.
	opLock chan struct{}
	// sent means that Send still holds opLock, because the VM also exists on another host.
	sent atomic.Bool
	// shutdowns counts the calls that wait for the guest to shut down.
	shutdowns atomic.Int32
	// holdEnded is the Unix time at which the last pause for lack of memory ended.
	holdEnded atomic.Int64
	// agentLock serializes access to the guest agent, which serves one client at a time.
	agentLock chan struct{}
	// forwardLock is held while a temporary forward exists (dialUser).
	forwardLock chan struct{}
	// diskLock is held by operations that need stable disks (lockDisks).
	diskLock chan struct{}
	// overlays is guarded by diskLock.
	overlays encryptedOverlays
	// guestless is nil unless the VM is stopped.
	guestless *guestless

	mu         sync.Mutex
	supervisor *supervisor // nil if the VM is suspended, has exited or was released by Close
}

// track registers a started task with the driver. process may be nil.
func (d *Driver) track(t *drivers.Task, r *record, process *process) (*task, error) {
	c, err := decode(t)
	if err != nil {
		return nil, err
	}
	host, err := d.cgroups()
	if err != nil {
		return nil, unavailable("detecting cgroups", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, problem.New(problem.Unavailable, "", "the driver is closed")
	}
	if vm := d.tasks[t.ID]; vm != nil {
		return vm, nil
	}
	vm := &task{
		id: t.ID, d: d, dir: stateDir(t.Dirs.State), spec: t, latest: t, config: c, group: host.TaskGroup(t.ID, t.BestEffort != nil),
		watchers: newWatchers(r, r.Ready || c.GetReady() == "" || c.GetReady() == "started"), exited: make(chan struct{}),
		opLock: make(chan struct{}, 1), agentLock: make(chan struct{}, 1), diskLock: make(chan struct{}, 1), forwardLock: make(chan struct{}, 1),
	}
	d.tasks[t.ID] = vm
	if r.Phase == phaseStopped {
		vm.guestless = &guestless{lock: make(chan struct{}, 1)}
	}
	if r.Phase != phaseSuspended && !vm.stopped() || vm.dir.exit() != nil {
		vm.supervise(process)
	}
	return vm, nil
}

// Wait implements drivers.Driver.
func (d *Driver) Wait(ctx context.Context, id string) (*drivers.Exit, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	select {
	case <-t.exited:
		if t.exit == nil {
			return nil, notFound(id)
		}
		exit := *t.exit
		return &exit, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// setExit publishes the task's exit status.
func (t *task) setExit(exit *drivers.Exit) {
	t.once.Do(func() {
		t.exit = exit
		close(t.exited)
	})
}

// markRemoved wakes the waiters of a removed task.
func (t *task) markRemoved() { t.setExit(nil) }

// checkNotExited returns a NotFound error if the task has exited.
func (t *task) checkNotExited() error {
	select {
	case <-t.exited:
		return problem.New(problem.NotFound, "task", "task %q has exited", t.id)
	default:
		return nil
	}
}

// acquire takes the operation lock.
func (t *task) acquire(ctx context.Context) (release func(), err error) {
	return acquireSlot(ctx, t.opLock)
}

// acquireSlot locks a semaphore of capacity one.
func acquireSlot(ctx context.Context, slot chan struct{}) (release func(), err error) {
	select {
	case slot <- struct{}{}:
		return func() { <-slot }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// monitor returns the VM's QMP connection, or a Conflict error if the VM is suspended, or is
// stopped and its disks are not open.
func (t *task) monitor(ctx context.Context) (*qmp.Monitor, error) {
	t.mu.Lock()
	s := t.supervisor
	t.mu.Unlock()
	if err := t.checkNotExited(); err != nil {
		return nil, err
	}
	if t.stopped() {
		if mon := t.guestless.mon.Load(); mon != nil {
			return mon, nil
		}
		return nil, errStopped()
	}
	if s == nil {
		return nil, problem.New(problem.Conflict, "", "the VM is suspended").WithRemedy("resume it first")
	}
	select {
	case <-s.connected:
		return s.mon, nil
	case <-t.exited:
		return nil, t.checkNotExited()
	case <-s.done:
		return nil, problem.New(problem.Unavailable, "", "the driver is detaching from the VM")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// update modifies and saves the record. The caller holds the operation lock.
func (t *task) update(change func(*record)) (*record, error) {
	r, err := t.dir.record()
	if err != nil {
		return nil, err
	}
	if r == nil {
		return nil, notFound(t.id)
	}
	change(r)
	return r, t.dir.write(recordFile, r)
}

// asProblem converts an unclassified QEMU error to Unavailable.
func asProblem(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	if p := problem.From(err); p.Kind != problem.Internal {
		return err
	}
	return problem.New(problem.Unavailable, "", "%w", err)
}

// qmpTimeout limits QEMU operations that normally complete immediately.
const qmpTimeout = 30 * time.Second
