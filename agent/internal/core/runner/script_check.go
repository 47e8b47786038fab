package runner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// driverProbeTimeout is how long a driver has to show that it works after a script has timed out.
const driverProbeTimeout = 2 * time.Second

// scriptRunner returns a function that runs a script in the check's task, or why that is impossible.
func (a *alloc) scriptRunner(c *berthv1.Check) (health.ExecFunc, string) {
	tasks := targets(a.group, c)
	if len(tasks) != 1 {
		return nil, fmt.Sprintf("the group has %d main tasks, so the script check must specify its task", len(tasks))
	}
	t := a.find(tasks[0])
	if t == nil {
		return nil, fmt.Sprintf("the group has no task %q", tasks[0])
	}
	id, name := taskID(a.id, t.name), a.group.TaskNamed(t.name).GetDriver()
	return func(ctx context.Context, req *drivers.ExecRequest) (*drivers.Exit, error) {
		return runScript(ctx, name, a.m.cfg.Driver(name), id, req)
	}, ""
}

// runScript runs a check's command through the named driver d, which may be nil.
func runScript(ctx context.Context, name string, d drivers.Driver, taskID string, req *drivers.ExecRequest) (*drivers.Exit, error) {
	if d == nil {
		return nil, problem.New(problem.Unavailable, "", "the driver %q is not available", name)
	}
	execer, ok := drivers.As[drivers.Execer](d, drivers.CapExec)
	if !ok {
		return nil, problem.New(problem.Unsupported, "", "the driver %q cannot run commands in a task", name)
	}
	req.Check = true
	exit, err := execer.Exec(ctx, taskID, req)
	if err == nil || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return exit, err
	}
	// A hung driver, plugin or container runtime looks like a slow command.
	probeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), driverProbeTimeout)
	defer cancel()
	if info, probeErr := d.Probe(probeCtx); probeErr != nil {
		return nil, problem.New(problem.Unavailable, "", "the driver %q does not respond", name)
	} else if !info.GetHealthy() {
		return nil, problem.New(problem.Unavailable, "", "the driver %q is unhealthy: %s", name, info.GetMessage())
	}
	return exit, err
}
