// Package hostaction restarts a host's components and reboots the host at a server's request. A
// request only selects a command from the agent's configuration. The package uses no files, so it
// works on a host whose filesystems are read-only.
package hostaction

import (
	"context"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	commandTimeout = 5 * time.Minute
	maxOutput      = 200 // bytes of a failed command's output that are reported
	maxRemembered  = 64
)

// Runner runs each requested command once.
type Runner struct {
	// Reboot and the values of Components are a program and its arguments. Without Reboot, the host
	// is never rebooted.
	Reboot     []string
	Components map[string][]string
	BootID     func() string
	Log        *slog.Logger

	mu   sync.Mutex
	runs []*run // oldest first
}

type run struct {
	key  string
	done chan struct{}
	err  error
}

// Do runs the command that an action names, or waits for the run that has the same key. It calls
// accepted before the command can start. Cancelling ctx does not stop the command.
func (r *Runner) Do(ctx context.Context, action *berthv1.HostAction, accepted func() error) error {
	command, setting := r.Components[action.GetRestart()], "agent.repair.component["+action.GetRestart()+"]"
	if action.GetReboot() {
		command, setting = r.Reboot, "agent.repair.reboot_command"
	}
	if len(command) == 0 {
		return problem.New(problem.Unsupported, "", "the agent's configuration has no %.120s", setting)
	}
	if action.GetBootId() != r.BootID() {
		return nil
	}
	if err := accepted(); err != nil {
		return err
	}
	x := r.start(action.GetBootId()+"/"+action.GetKey(), command)
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-x.done:
	}
	if x.err != nil { // a later repair may try again
		r.mu.Lock()
		r.runs = slices.DeleteFunc(r.runs, func(other *run) bool { return other == x })
		r.mu.Unlock()
	}
	return x.err
}

func (r *Runner) start(key string, command []string) *run {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.runs, func(x *run) bool { return x.key == key }); i >= 0 {
		return r.runs[i]
	}
	x := &run{key: key, done: make(chan struct{})}
	r.runs = append(r.runs[max(0, len(r.runs)+1-maxRemembered):], x)
	r.Log.Warn("running a repair command at a server's request", "command", command)
	go func() { // nothing waits for it at exit, because the command may be what stops the agent
		defer close(x.done)
		x.err = execute(command)
	}()
	return x
}

func execute(command []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	output := streamio.Tail{Max: maxOutput}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &output, &output, time.Second
	if err := cmd.Run(); err != nil && (cmd.ProcessState == nil || !cmd.ProcessState.Success()) {
		return problem.New(problem.Invalid, "", "%s failed: %v: %q", command[0], err, strings.TrimSpace(output.String()))
	}
	return nil
}
