package access

import (
	"context"
	"slices"

	"github.com/berthd/berth/agent/internal/workload/interactive"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/workload/tasktool"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// debugger is an optional extension of a driver.
type debugger interface {
	Debug(ctx context.Context, target *drivers.Task, image string, hold []string, req *drivers.ExecRequest) (*drivers.Exit, error)
}

// runCommand runs an exec's command in the task or in a debug container, after installing the tool if either needs it.
func runCommand(ctx context.Context, d drivers.Driver, execer drivers.Execer, task *drivers.Task, start *berthv1.ExecStart, req *drivers.ExecRequest) (*drivers.Exit, error) {
	image := start.GetDebugImage()
	if !start.GetTool() && image == "" {
		return execer.Exec(ctx, task.ID, req)
	}
	debug, canDebug := d.(debugger)
	switch name := d.Info().Name; {
	case image != "" && !canDebug:
		return nil, problem.New(problem.Unsupported, task.Name, "the driver %q has no debug containers", name)
	case !interactive.Supports(name):
		return nil, problem.New(problem.Unsupported, task.Name, "the driver %q cannot copy files", name).WithRemedy("for a VM, use scp with berth ssh -config")
	case start.GetTool() && req.Command[0] != tasktool.Name:
		return nil, problem.New(problem.Invalid, "command", "with tool, the command must start with %q", tasktool.Name)
	case image == "" && start.GetUser() != "":
		return nil, problem.New(problem.Invalid, "user", "%s runs only as the task's user, because the task can replace it", tasktool.Name)
	}
	tool := interactive.ToolPath
	if image != "" {
		tool = interactive.DebugToolPath
	}
	if start.GetTool() {
		req.Command = slices.Concat([]string{tool}, req.Command[1:])
	}
	if image != "" {
		target, err := interactive.ForDebug(task)
		if err != nil {
			return nil, err
		}
		return debug.Debug(ctx, target, image, []string{tool, "hold"}, req)
	}
	if err := interactive.Install(task.Dirs.Task); err != nil {
		return nil, err
	}
	return execer.Exec(ctx, task.ID, req)
}

// isSessionTransport reports whether an exec carries SSH. The session itself tells its input from its keepalives.
func isSessionTransport(start *berthv1.ExecStart) bool {
	return start.GetTool() && slices.Equal(start.GetCommand(), []string{tasktool.Name, "connect"})
}
