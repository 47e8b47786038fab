package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/lib/program"
	"github.com/berthd/berth/problem"
)

// daemon is a child process that runs berthd.
type daemon struct {
	cmd      *exec.Cmd
	logPath  string
	stopping atomic.Bool // an exit is expected
	exited   chan struct{}
}

// startDaemon starts berthd with args and writes its output to logPath. It calls fail
// if the process exits unexpectedly.
func startDaemon(logPath string, fail context.CancelCauseFunc, args ...string) (*daemon, error) {
	berthd, err := program.Daemon.Find()
	if err != nil {
		return nil, err
	}
	out, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Close() }() // the child has its own descriptor
	d := &daemon{cmd: exec.Command(berthd), logPath: logPath, exited: make(chan struct{})}
	d.cmd.Args = append([]string{"berth"}, args...)
	d.cmd.Stdout, d.cmd.Stderr = out, out
	// A separate process group shields the daemons from Ctrl-C, so that they are stopped in order.
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	d.cmd.Env = []string{"BERTH_AGENT_CONTAINER_PRIVATE=true"} // do not use the host's containerd
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "BERTH_") { // BERTH_ variables configure the host's real daemons
			d.cmd.Env = append(d.cmd.Env, e)
		}
	}
	if err := d.cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting %s: %w", args[0], err)
	}
	go func() {
		err := d.cmd.Wait()
		if !d.stopping.Load() {
			fail(problem.New(problem.Internal, "", "the %s exited unexpectedly (%v)%s", args[0], err, d.logTail()))
		}
		close(d.exited)
	}()
	return d, nil
}

func (d *daemon) pid() int { return d.cmd.Process.Pid }

// logTail returns the end of the daemon's log.
func (d *daemon) logTail() string {
	data, err := os.ReadFile(d.logPath)
	if err != nil || len(data) == 0 {
		return ""
	}
	lines := bytes.Split(bytes.TrimSpace(data), []byte("\n"))
	return ": " + string(bytes.Join(lines[max(0, len(lines)-5):], []byte("\n")))
}

// stop sends SIGTERM, and kills the process if it does not exit in time.
func (d *daemon) stop() error {
	d.stopping.Store(true)
	_ = d.cmd.Process.Signal(syscall.SIGTERM) // fails only if it has already exited
	select {
	case <-d.exited:
		return nil
	case <-time.After(stopTimeout):
	}
	_ = d.cmd.Process.Kill()
	<-d.exited
	return errors.New("the " + d.cmd.Args[1] + " had to be killed" + d.logTail())
}
