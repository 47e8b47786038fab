package alloc

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/spf13/cobra"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/vm"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/command/workload/interactive"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// workload is the VM, job or allocation that `ssh` and `port-forward` connect to.
type workload struct {
	follow.InstanceFlags
	name, task string

	mu      sync.Mutex
	current destination
}

// destination is where a workload was last found.
type destination struct {
	allocID, task string
	// user and image are those of a VM, if they are known.
	user, image string
	// down is why there is nothing to connect to. It is Unavailable if that may change without the user's action.
	down error
	// followed is set if the workload's name is an allocation, which allocID is or has replaced.
	followed bool
	// session is set for the task of an interactive session, which has its own SSH server.
	session bool
}

func (w *workload) register(cmd *cobra.Command) {
	w.InstanceFlags.Register(cmd)
	cli.RegisterTask(cmd, &w.task, "the VM, or the task that listens on the port")
}

func (w *workload) last() destination {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current
}

// resolve finds the workload's current allocation. A VM takes precedence over a job, and a job over an allocation.
func (w *workload) resolve(ctx context.Context, c *client.Client) (e destination, err error) {
	if last := w.last(); last.followed {
		e, err = w.findAlloc(ctx, c, last.allocID) // the original may have been garbage-collected
	} else {
		e, err = w.find(ctx, c)
	}
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.current = e
	}
	return e, err
}

func (w *workload) find(ctx context.Context, c *client.Client) (destination, error) {
	if w.Group == "" && w.Index == nil && w.task == "" {
		vm, err := c.VMs.GetVM(ctx, &berthv1.GetVMRequest{Name: w.name})
		if err == nil || problem.Is(err, problem.Unavailable) {
			return destinationOfVM(vm), err
		}
	}
	job, err := follow.JobOrLatestRun(ctx, c, w.name)
	if problem.Is(err, problem.NotFound) || problem.Is(err, problem.Invalid) {
		if len(w.name) >= cli.MinIDPrefix {
			if e, err := w.findAlloc(ctx, c, w.name); !problem.Is(err, problem.NotFound) && !problem.Is(err, problem.Invalid) {
				return e, err
			}
		}
		err = problem.New(problem.NotFound, w.name, "there is no VM, job or allocation of this name").WithRemedy("list the workloads with: %s", problem.Command("berth ps"))
	}
	if err == nil {
		err = w.Check(job, w.task)
	}
	if err != nil {
		return destination{}, err
	}
	if job.GetStopped() {
		return destination{down: problem.New(problem.Conflict, w.name, "the job is stopped")}, nil
	}
	if job.GetSession() != nil && job.GetStatus() == berthv1.Job_dead {
		return destination{down: problem.New(problem.Conflict, w.name, "the session has ended")}, nil
	}
	allocs, err := w.Running(ctx, c, job, w.task)
	if problem.Is(err, problem.NotFound) {
		down := *problem.From(err)
		down.Kind = problem.Unavailable
		return destination{down: &down}, nil
	} else if err != nil {
		return destination{}, err
	}
	if job.GetSession() != nil && cmp.Or(w.task, interactive.TaskOf(job)) == interactive.TaskOf(job) {
		return destination{allocID: allocs[0].GetId(), task: interactive.TaskOf(job), session: true}, nil
	}
	return w.destinationOf(ctx, c, allocs[0]), nil
}

// findAlloc finds an allocation, or the one that has replaced it.
func (w *workload) findAlloc(ctx context.Context, c *client.Client, id string) (destination, error) {
	for {
		alloc, err := c.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id})
		if err != nil {
			return destination{}, err
		}
		if id = alloc.MovedTo(); id == "" && alloc.Terminal() {
			id = alloc.GetNextAlloc()
		}
		if id != "" {
			continue
		}
		e := w.destinationOf(ctx, c, alloc)
		if e.followed = true; alloc.Terminal() {
			e.down = problem.New(problem.Unavailable, w.name, "the allocation has terminated, and has no replacement yet")
		}
		return e, nil
	}
}

// destinationOf returns the destination of an allocation, which is its VM if it has one.
func (w *workload) destinationOf(ctx context.Context, c *client.Client, alloc *berthv1.Alloc) destination {
	name := fmt.Sprintf("%s.%s[%d]", alloc.GetJob(), alloc.GetGroup(), alloc.GetIndex())
	vm, _ := c.VMs.GetVM(ctx, &berthv1.GetVMRequest{Namespace: alloc.GetNamespace(), Name: name}) // most allocations have none
	if vm.GetAllocId() == alloc.GetId() && cmp.Or(w.task, vm.GetTask()) == vm.GetTask() {
		return destinationOfVM(vm)
	}
	return destination{allocID: alloc.GetId(), task: w.task}
}

func destinationOfVM(info *berthv1.VMInfo) destination {
	e := destination{allocID: info.GetAllocId(), task: info.GetTask(), user: info.GetUser(), image: info.GetImage()}
	down := problem.New(problem.Conflict, info.GetName(), "the VM's state is %s", vm.StateAndReason(info))
	switch state := info.GetState(); {
	case state == berthv1.VMStopped, state == berthv1.VMPaused, state == berthv1.VMSuspended:
		e.down = down.WithRemedy("start it with: %s %s", problem.Command("berth vm start"), shellescape.Quote(info.GetName()))
	case state == berthv1.VMDeleting:
		e.down = down
	case state == berthv1.VMStopping, state == berthv1.VMFailed, e.allocID == "": // a restart or a replacement may follow
		down.Kind = problem.Unavailable
		e.down = down
	}
	return e
}

// retry calls try with the workload's destination until it succeeds or reports that another attempt is useless, or the
// timeout has passed. It looks the workload up again after each failure. The caller has called resolve.
func (w *workload) retry(ctx context.Context, c *client.Client, timeout time.Duration, try func(destination) (again bool, err error)) error {
	deadline, backoff := time.Now().Add(timeout), delay.Doubling(200*time.Millisecond, 2*time.Second)
	for e := w.last(); ; {
		again, err := try(e)
		if err == nil || ctx.Err() != nil {
			return err
		}
		next, resolveErr := w.resolve(ctx, c)
		switch {
		case resolveErr != nil && !problem.Is(resolveErr, problem.Unavailable):
			return resolveErr
		case resolveErr != nil:
		case next.down == nil && (e.down != nil || next.allocID != e.allocID):
			e = next
			continue // the workload has started or moved
		case problem.Is(next.down, problem.Conflict):
			return next.down
		default:
			e = next
		}
		if !again || !time.Now().Before(deadline) {
			return err
		}
		delay.Sleep(ctx, backoff.NextBackOff())
	}
}

// open opens a tunnel to the destination.
func (e destination) open(ctx context.Context, c *client.Client, port uint16) (*client.Tunnel, error) {
	if e.down != nil {
		return nil, e.down
	}
	return c.Tunnel(ctx, &berthv1.TunnelStart{AllocId: e.allocID, Task: e.task, Port: uint32(port)})
}

// mayRecover reports whether opening a tunnel fails with err while a workload starts, restarts or moves.
func mayRecover(err error) bool {
	kind := problem.KindOf(err)
	return kind == problem.Unavailable || kind == problem.Timeout || kind == problem.Conflict || kind == problem.NotFound
}
