package condition

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// scriptRounds is the default number of rounds between two runs of a script.
	scriptRounds         = 3
	defaultScriptTimeout = 10 * time.Second
	// pipeDelay is how long a script's children may keep its output open after it has exited.
	pipeDelay = time.Second
)

// scriptCheck returns a check that runs c.Command in the background.
func scriptCheck(ctx context.Context, c Check, round time.Duration) func(*berthv1.NodeCondition) Result {
	var runs background[Result]
	period, timeout := cmp.Or(c.Interval, scriptRounds*round)-round/2, cmp.Or(c.Timeout, defaultScriptTimeout)
	return func(*berthv1.NodeCondition) Result {
		if r, ok := runs.poll(period, func() Result { return runScript(ctx, c.Command, timeout) }); ok {
			return r
		}
		if runs.overdue(2*timeout + pipeDelay) {
			return cannotCheck(fmt.Errorf("%s timed out after %v and cannot be killed", c.Command[0], timeout))
		}
		return Result{status: pending}
	}
}

// runScript interprets the exit code as node-problem-detector does: 0 is healthy, 1 is failed, and
// anything else is unknown.
func runScript(ctx context.Context, command []string, timeout time.Duration) Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var output headWriter
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	// The agent's environment may hold credentials, and the output is published.
	cmd.Env, cmd.Dir = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, "/"
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &output, &output, pipeDelay
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	err := cmd.Run()
	if cmd.Process != nil {
		_ = cmd.Cancel() // background children would accumulate with every run
	}
	lines := cleanLines(strings.Split(string(output), "\n"), maxLines+1)
	var r Result
	switch code := cmd.ProcessState.ExitCode(); {
	case code == 0:
		return r
	case code == 1 && len(lines) == 0:
		return Failed("%s exited with code 1", command[0])
	case code == 1:
		r, lines = Failed("%s", lines[0]), lines[1:]
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		r = cannotCheck(fmt.Errorf("%s timed out after %v", command[0], timeout))
	default:
		r = cannotCheck(fmt.Errorf("running %s: %w", command[0], err))
	}
	r.Evidence = lines
	return r
}

// headWriter keeps the start of the output and discards the rest.
type headWriter []byte

func (w *headWriter) Write(p []byte) (int, error) {
	*w = append(*w, p[:min(len(p), 2*maxLines*maxLineBytes-len(*w))]...)
	return len(p), nil
}
