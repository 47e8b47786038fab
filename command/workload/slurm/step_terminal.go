//go:build linux

package slurm

import (
	"os"
	"os/exec"
	"syscall"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// runOnTerminal runs the only task of a step with this process's streams, which keeps the terminal of salloc.
func (c *invocation) runOnTerminal(start *berthv1.SlurmTaskFrame_Start, signals <-chan os.Signal) error {
	env := taskEnvironment(start.GetEnvironment(), c.Environ())
	cmd := &exec.Cmd{
		Path: stepd.LookPath(start.GetCommand()[0], env["PATH"], start.GetWorkDir()), Args: start.GetCommand(), Env: env.List(), Dir: start.GetWorkDir(),
		Stdin: c.In, Stdout: c.Out, Stderr: c.Err,
	}
	if err := cmd.Start(); err != nil {
		return invalid("%w", err)
	}
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = cmd.Wait() // ProcessState has the result
	}()
	for {
		select {
		case s := <-signals:
			if s != syscall.SIGINT && s != syscall.SIGQUIT { // the terminal sends these to the task too
				_ = cmd.Process.Signal(s)
			}
		case <-exited:
			status := cmd.ProcessState.Sys().(syscall.WaitStatus)
			if status.Signaled() {
				return &cli.ExitStatus{Code: 128 + int(status.Signal())}
			}
			return &cli.ExitStatus{Code: status.ExitStatus()}
		}
	}
}
