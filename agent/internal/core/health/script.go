package health

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/problem"
)

// ExecFunc runs a command in a task until it exits or ctx is cancelled.
type ExecFunc func(ctx context.Context, req *drivers.ExecRequest) (*drivers.Exit, error)

// scriptCheck passes if a command in a task exits with code 0.
type scriptCheck struct {
	exec    ExecFunc
	command []string
	timeout time.Duration
}

func (s *scriptCheck) Probe(ctx context.Context) Outcome {
	out := &drivers.Head{Max: maxOutput}
	exit, err := s.exec(ctx, &drivers.ExecRequest{Command: s.command, Stdin: strings.NewReader(""), Stdout: out, Stderr: out})
	output := out.String()
	text := func(status string) string {
		if output == "" {
			return status
		}
		return status + ": " + output
	}
	timedOut := errors.Is(ctx.Err(), context.DeadlineExceeded) || problem.Is(err, problem.Timeout)
	switch {
	case timedOut && (!problem.Is(err, problem.Unavailable) || isTaskFault(err)):
		return Outcome{Output: text(fmt.Sprintf("timed out after %s", s.timeout))}
	case err != nil:
		return Outcome{Unknown: !isTaskFault(err), Output: text("cannot run: " + err.Error())}
	case exit.OK():
		return Outcome{OK: true, Output: output}
	case exit.Signal != 0:
		return Outcome{Output: text("terminated by " + unix.SignalName(syscall.Signal(exit.Signal)))}
	case exit.Err != "":
		return Outcome{Output: text(exit.Err)}
	}
	return Outcome{Output: text(fmt.Sprintf("exit code %d", exit.Code))}
}

// isTaskFault reports whether a command could not be started because of the task or its spec, for
// example because the program is missing. Any other error says nothing about the task's health.
func isTaskFault(err error) bool {
	p := problem.From(err)
	return p.Kind == problem.Invalid || p.Kind == problem.Unsupported || p.Kind == problem.NotFound && p.Field == "command" ||
		errors.Is(err, drivers.ErrUnresponsive)
}
