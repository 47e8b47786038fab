package job

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/workload/follow"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// restartPollInterval is how often `job restart` checks a restarted instance.
const restartPollInterval = 200 * time.Millisecond

// restarter restarts the instances of a job in place.
type restarter struct {
	*cli.App
	client  *client.Client
	job     *berthv1.Job
	task    string // empty selects all tasks
	timeout time.Duration
	settle  *time.Duration // nil selects the default
}

// hasExited reports whether all instances of a service have failed or finished. It returns false
// if the job keeps disks, because only an explicit stop may release them.
func hasExited(job *berthv1.Job, allocs []*berthv1.Alloc) bool {
	if slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return job.KeepsDisks(g.GetName()) }) {
		return false
	}
	exited := func(a *berthv1.Alloc) bool { return a.Wanted() && a.Terminal() }
	mayRun := func(a *berthv1.Alloc) bool { return !a.Terminal() || a.GetStatus() == berthv1.Alloc_lost }
	return !follow.IsBatch(job) && slices.ContainsFunc(follow.LatestAllocs(job, allocs), exited) && !slices.ContainsFunc(follow.CurrentAllocs(job, allocs), mayRun)
}

// warnFailed names the failed instances that neither the restart nor the scheduler starts again.
func (r *restarter) warnFailed(latest []*berthv1.Alloc) {
	failed := slices.DeleteFunc(latest, func(a *berthv1.Alloc) bool { return !follow.IsAbandoned(a) })
	if len(failed) > 0 {
		r.Warn([]string{fmt.Sprintf("the restart skips %s, such as %s; to run failed instances again, stop and start the job",
			ui.Count(len(failed), "failed instance"), cli.InstanceName(failed[0]))})
	}
}

// restartAll restarts allocations in order, and stops at the first failure.
func (r *restarter) restartAll(ctx context.Context, allocs []*berthv1.Alloc) error {
	for i, alloc := range allocs {
		began, name := time.Now(), cli.InstanceName(alloc)
		err := r.restart(ctx, alloc.GetId())
		if ctx.Err() != nil {
			r.Printf("Interrupted after restarting %d of %s.\n", i, ui.Count(len(allocs), "instance"))
			return &cli.ExitStatus{Code: cli.ExitInterrupted}
		}
		if err != nil {
			return problem.New(problem.KindOf(err), name, "%s; %s not restarted", problem.From(err).Reason, ui.Count(len(allocs)-i-1, "other instance")).
				WithRemedy("for details, run: berth alloc status %s", ui.ShortID(alloc.GetId()))
		}
		r.Printf("  restarted %s on %s  %s\n", name, cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), ui.Seconds(time.Since(began)))
	}
	r.Printf("Restarted %s of %s.\n", ui.Count(len(allocs), "instance"), r.job.GetName())
	return nil
}

// settleFor returns how long a restarted instance of a group must stay ready.
func (r *restarter) settleFor(group string) time.Duration {
	switch {
	case follow.IsBatch(r.job):
		return 0
	case r.settle != nil:
		return *r.settle
	case follow.HasReadinessCheck(r.job.GroupNamed(group)):
		return follow.CheckedSettle
	}
	return follow.UncheckedSettle
}

// restart restarts an allocation's tasks, and waits until the instance is ready and has settled.
func (r *restarter) restart(ctx context.Context, id string) error {
	before, err := r.client.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id})
	if err != nil {
		return err
	}
	if _, err := r.client.Allocs.RestartAlloc(ctx, &berthv1.RestartAllocRequest{AllocId: id, Task: r.task}); err != nil {
		return err
	}
	var readySince time.Time
	for deadline := time.Now().Add(r.timeout); ; {
		switch ready, err := r.isReady(ctx, before); {
		case err != nil:
			return err
		case ready:
			if readySince = cmp.Or(readySince, time.Now()); time.Since(readySince) >= r.settleFor(before.GetGroup()) {
				return nil
			}
		case time.Now().After(deadline):
			return problem.New(problem.Timeout, "", "the instance is not ready after %s", r.timeout)
		default:
			readySince = time.Time{}
		}
		if delay.Sleep(ctx, restartPollInterval) != nil {
			return ctx.Err()
		}
	}
}

// isReady reports whether an allocation has restarted and its services are ready. If a task has
// crashed instead, isReady prints its output and returns an error.
func (r *restarter) isReady(ctx context.Context, before *berthv1.Alloc) (bool, error) {
	id := before.GetId()
	current, err := r.client.Allocs.GetAlloc(ctx, &berthv1.GetAllocRequest{AllocId: id})
	if err != nil {
		return false, err
	}
	switch crashed := crashedSince(before, current, r.task); {
	case current.GetStatus() == berthv1.Alloc_complete && current.Wanted():
		return true, nil // the instance runs to completion
	case current.Terminal() || !current.Wanted():
		if i := slices.IndexFunc(current.GetTasks(), (*berthv1.TaskState).GetFailed); i >= 0 {
			follow.PrintLastOutput(ctx, r.App, r.client, id, current.GetTasks()[i].GetTask())
		}
		return false, problem.New(problem.Conflict, "", "the instance is no longer running: %s", cmp.Or(ui.OneLine(cli.AllocReason(current)), current.GetStatus().String()))
	case crashed != nil:
		follow.PrintLastOutput(ctx, r.App, r.client, id, crashed.GetTask())
		return false, problem.New(problem.Conflict, "", "task %s %s", crashed.GetTask(), follow.FormatEvent(crashed.RecentCrashes().GetLast()))
	case !tasksRestarted(before, current, r.task):
		return false, nil
	}
	services, err := r.client.Services.ListAllocServices(ctx, &berthv1.ListAllocServicesRequest{AllocId: id})
	return !slices.ContainsFunc(services.GetInstances(), func(i *berthv1.ServiceInstance) bool { return !i.GetReady() && !i.GetCanary() && !i.GetPassing() }), err
}

// crashedSince returns a selected task that has crashed between two states of an allocation, or nil.
func crashedSince(before, current *berthv1.Alloc, task string) *berthv1.TaskState {
	for _, t := range current.GetTasks() {
		last := t.RecentCrashes().GetLast()
		if last != nil && (task == "" || t.GetTask() == task) && !slices.ContainsFunc(before.GetTasks(), func(old *berthv1.TaskState) bool {
			return old.GetTask() == t.GetTask() && proto.Equal(old.RecentCrashes().GetLast().GetTime(), last.GetTime())
		}) {
			return t
		}
	}
	return nil
}

// tasksRestarted reports whether each selected task that was running or restarting has started again.
func tasksRestarted(before, current *berthv1.Alloc, task string) bool {
	for _, old := range before.GetTasks() {
		if old.GetPhase() == berthv1.TaskState_dead || old.GetStartTime() == nil || task != "" && old.GetTask() != task {
			continue
		}
		if !slices.ContainsFunc(current.GetTasks(), func(t *berthv1.TaskState) bool {
			succeeded := t.GetPhase() == berthv1.TaskState_dead && !t.GetFailed() // such as a poststart task
			restarted := t.GetPhase() == berthv1.TaskState_started && !proto.Equal(t.GetStartTime(), old.GetStartTime())
			return t.GetTask() == old.GetTask() && (restarted || succeeded)
		}) {
			return false
		}
	}
	return true
}
