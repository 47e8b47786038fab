package qemu

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/qga"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/problem"
)

const (
	// agentConnectTimeout limits the handshake with the guest agent.
	agentConnectTimeout = 5 * time.Second
	// agentCallTimeout limits guest agent calls that normally complete immediately.
	agentCallTimeout = 30 * time.Second
)

// withAgent calls do with a connection to the guest agent. It returns Unavailable if no agent
// responds.
func (t *task) withAgent(ctx context.Context, do func(context.Context, *qga.Agent) error) error {
	if t.stopped() {
		return errStopped()
	}
	if t.config.GuestAgent != nil && !t.config.GetGuestAgent() {
		return problem.New(problem.Unsupported, "config.guest_agent", "the VM has no guest agent channel").
			WithRemedy("set %s", problem.Attribute("guest_agent", true))
	}
	release, err := acquireSlot(ctx, t.agentLock)
	if err != nil {
		return err
	}
	defer release()
	dialCtx, cancel := context.WithTimeout(ctx, agentConnectTimeout)
	defer cancel()
	a, err := qga.Dial(dialCtx, string(t.dir), machine.AgentSocket)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		p := problem.New(problem.Unavailable, "", "%w", err)
		if errors.Is(err, qga.ErrNoAgent) {
			p = problem.New(problem.Unavailable, "", "%w", qga.ErrNoAgent).
				WithRemedy("wait until the guest has booted, or install and start qemu-guest-agent in it; the cloud images of Debian and Ubuntu lack that package")
		}
		return p
	}
	defer a.Close()
	return asProblem(ctx, refusalError(do(ctx, a)))
}

// allowCommandRemedy is the remedy for a command that the guest agent does not offer.
const allowCommandRemedy = "allow %s in the guest's /etc/sysconfig/qemu-ga (RHEL family) or /etc/qemu/qemu-ga.conf and restart qemu-guest-agent, or upgrade it"

// refusalError adds the cause and a remedy if the guest agent has refused to run a command. It returns
// other errors unchanged.
func refusalError(err error) error {
	var refused *qga.Error
	if !errors.As(err, &refused) || refused.Class != qga.CommandNotFound {
		return err
	}
	if strings.Contains(refused.Reason, "frozen") { // a freeze disables most commands
		return problem.New(problem.Conflict, "", "the guest's file systems are frozen").WithRemedy("wait for the snapshot or backup that froze them, or thaw them")
	}
	needed := refused.Command
	if strings.HasPrefix(needed, "guest-exec") {
		needed = "guest-exec and guest-exec-status"
	}
	return problem.New(problem.Unsupported, "", "the guest agent blocks or lacks the command %s", refused.Command).WithRemedy(allowCommandRemedy, needed)
}

// Exec implements drivers.Execer through the guest agent. Stdin is read to EOF before the command
// starts, and the output is returned after it exits. Cancelling ctx kills the command.
func (d *Driver) Exec(ctx context.Context, id string, req *drivers.ExecRequest) (*drivers.Exit, error) {
	t, err := d.task(id)
	if err != nil {
		return nil, err
	}
	if err := t.checkNotExited(); err != nil {
		return nil, err
	}
	if len(req.Command) == 0 {
		return nil, problem.New(problem.Invalid, "command", "is missing")
	}
	if req.TTY {
		return nil, problem.New(problem.Unsupported, "tty", "the guest agent does not support terminals").
			WithRemedy("run the command without a terminal, or use the console")
	}
	input, err := readInput(ctx, req.Stdin, req.Stderr)
	if err != nil {
		return nil, err
	}
	command := qga.Command{Args: req.Command, Input: input}
	for k, v := range req.Env {
		command.Env = append(command.Env, k+"="+v)
	}
	slices.Sort(command.Env)
	var result *qga.Result
	pid := 0
	err = t.untilExit(ctx, func(ctx context.Context) error {
		err := t.withAgent(ctx, func(ctx context.Context, a *qga.Agent) (err error) {
			pid, err = a.Start(ctx, command)
			return commandError(err)
		})
		// Release the guest agent between polls, so that other callers such as a consistent copy
		// can use it. Back off, because each poll adds a line to the guest's journal.
		backoff := delay.Doubling(qga.Poll, time.Second)
		for err == nil && result == nil {
			delay.Sleep(ctx, backoff.NextBackOff())
			err = t.withAgent(ctx, func(ctx context.Context, a *qga.Agent) (err error) {
				result, err = a.Ended(ctx, pid)
				return err
			})
			if errors.Is(err, qga.ErrNoAgent) && ctx.Err() == nil {
				err = nil // the guest is busy; a restarted guest agent would report an unknown pid
			}
		}
		return err
	})
	if err != nil {
		if pid != 0 && ctx.Err() != nil {
			t.killCommand(context.WithoutCancel(ctx), pid)
		}
		return nil, err
	}
	return deliverResult(req, result), nil
}

// deliverResult writes a guest command's output to the request's streams and returns its exit.
func deliverResult(req *drivers.ExecRequest, result *qga.Result) *drivers.Exit {
	for _, out := range []struct {
		to   io.Writer
		text []byte
	}{{req.Stdout, result.Stdout}, {req.Stderr, result.Stderr}} {
		if out.to != nil {
			_, _ = out.to.Write(out.text)
		}
	}
	exit := &drivers.Exit{Code: result.Code, Signal: result.Signal, At: time.Now()}
	if result.Cut {
		exit.Err = "the guest agent truncated the output"
	}
	return exit
}

// killCommand kills a guest command whose caller has disconnected.
func (t *task) killCommand(ctx context.Context, pid int) {
	killCtx, cancel := context.WithTimeout(ctx, agentCallTimeout)
	defer cancel()
	err := t.withAgent(killCtx, func(ctx context.Context, a *qga.Agent) error { return a.Kill(ctx, pid) })
	if err != nil {
		t.d.log.Warn("cannot kill an abandoned guest command", "task", t.id, "pid", pid, "error", err)
	}
}

// noInputWarning is for a caller whose input may only be late, such as the output of a slow program.
const noInputWarning = "berth: no input arrived within 1s, so the command runs without input. " +
	"A VM's guest agent needs all input in advance: pass a file, or use berth ssh. -i=false avoids this wait.\n"

// readInput reads a command's stdin. If nothing arrives within a second, the input counts as empty, so that an idle
// terminal or pipe does not block the command. stderr, which may be nil, then receives a warning.
func readInput(ctx context.Context, r io.Reader, stderr io.Writer) ([]byte, error) {
	if r == nil {
		return nil, nil
	}
	const limit = 8 << 20 // close to the guest agent's limit after base64 encoding
	started, done := make(chan struct{}), make(chan struct{})
	var input bytes.Buffer
	var err error
	go func() { // exits when the caller closes its reader
		defer close(done)
		first := make([]byte, 4<<10)
		var n int
		n, err = r.Read(first)
		close(started)
		input.Write(first[:n])
		if err == nil {
			_, err = io.Copy(&input, io.LimitReader(r, limit+1))
		}
	}()
	select {
	case <-started:
	case <-time.After(time.Second):
		if stderr != nil {
			_, _ = io.WriteString(stderr, noInputWarning)
		}
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case <-done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if input.Len() > limit {
		return nil, problem.New(problem.Invalid, "stdin", "the guest agent accepts at most %d MiB of input", limit>>20)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, problem.New(problem.Invalid, "stdin", "reading the command's input: %w", err)
	}
	return input.Bytes(), nil
}

// commandError converts the guest agent's error for a command that it cannot start.
func commandError(err error) error {
	var agentErr *qga.Error
	if errors.As(err, &agentErr) && agentErr.Command == "guest-exec" && agentErr.Class != qga.CommandNotFound {
		return problem.New(problem.Invalid, "command", "%s", agentErr.Reason)
	}
	return err
}

// untilExit calls do with a context that is cancelled when the task exits.
func (t *task) untilExit(ctx context.Context, do func(context.Context) error) error {
	taskCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-t.exited:
			cancel()
		case <-done:
		}
	}()
	err := do(taskCtx)
	if err != nil && ctx.Err() == nil {
		if exitErr := t.checkNotExited(); exitErr != nil {
			return exitErr
		}
	}
	return err
}
