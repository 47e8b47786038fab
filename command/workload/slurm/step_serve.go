//go:build linux

package slurm

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/berthd/berth/internal/workload/slurm"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// serveSteps runs tasks until the job is stopped and they have exited.
func (c *invocation) serveSteps(ctx context.Context, _ []string) error {
	a, err := readAllocation()
	if err != nil {
		return err
	}
	config, err := a.tlsConfig()
	if err != nil {
		return err
	}
	self := a.roster.GetMembers()[a.roster.GetRank()]
	listener, err := net.Listen("tcp", fmt.Sprint(":", self.GetPort()))
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, func() { listener.Close() })
	var tasks sync.WaitGroup
	for ctx.Err() == nil {
		conn, err := listener.Accept()
		if err != nil {
			time.Sleep(dialRetry)
			continue
		}
		tasks.Go(func() {
			secure := tls.Server(conn, config)
			handshake, cancel := context.WithTimeout(ctx, handshakeTimeout)
			defer cancel()
			defer secure.Close()
			if secure.HandshakeContext(handshake) == nil {
				serveTask(newLink(secure), c.Environ())
			}
		})
	}
	tasks.Wait()
	return nil
}

// serveTask runs the task that the link's first frame describes, and kills it if the link is lost. own is
// the environment of this process.
func serveTask(l *link, own []string) {
	defer l.Close()
	first, err := l.receive()
	if err != nil || len(first.GetStart().GetCommand()) == 0 {
		return
	}
	exit := &berthv1.SlurmTaskFrame_Exit{Code: 2} // Slurm's code for a command that cannot be executed
	var output taskOutput
	cmd, stdin, err := startTask(l, first.GetStart(), own, &output)
	if err != nil {
		output.drain()
		go func() { _, _ = io.Copy(io.Discard, l.in) }()
		l.send(&frame{Body: &berthv1.SlurmTaskFrame_Stderr{Stderr: fmt.Appendf(nil, "srun: error: %v\n", err)}})
	} else {
		go controlTask(l, cmd.Process.Pid, stdin)
		_ = cmd.Wait() // its status follows
		output.drain()
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		status := cmd.ProcessState.Sys().(syscall.WaitStatus)
		if exit.Code = int32(status.ExitStatus()); status.Signaled() {
			exit.Code, exit.Signal = 0, uint32(status.Signal())
		}
	}
	l.send(&frame{Body: &berthv1.SlurmTaskFrame_Exit_{Exit: exit}})
}

// taskEnvironment replaces the variables that describe srun's node with those of this one.
func taskEnvironment(sent, own []string) slurm.Env {
	env, node := slurm.EnvOf(sent), slurm.EnvOf(own)
	maps.DeleteFunc(env, func(name, _ string) bool { return nodeVariable(name) })
	for name, value := range node {
		if nodeVariable(name) {
			env[name] = value
		}
	}
	env[stepd.JobVariable] = "1"
	if all := split(node[stepd.GPUVariable]); len(all) > 0 {
		var visible []string
		for _, position := range split(env[stepGPUs]) {
			if i, err := strconv.Atoi(position); err == nil && i >= 0 && i < len(all) {
				visible = append(visible, all[i])
			}
		}
		env["CUDA_VISIBLE_DEVICES"] = cmp.Or(strings.Join(visible, ","), node[stepd.GPUVariable])
	}
	return env
}

// startTask starts a task. Even after an error, the caller must drain output.
func startTask(l *link, start *berthv1.SlurmTaskFrame_Start, own []string, output *taskOutput) (*exec.Cmd, io.WriteCloser, error) {
	stdout, err := output.open(start.GetOutput(), func(data []byte) { l.send(&frame{Body: &berthv1.SlurmTaskFrame_Stdout{Stdout: data}}) })
	if err != nil {
		return nil, nil, err
	}
	defer stdout.Close()
	stderr, err := output.open(start.GetError(), func(data []byte) { l.send(&frame{Body: &berthv1.SlurmTaskFrame_Stderr{Stderr: data}}) })
	if err != nil {
		return nil, nil, err
	}
	defer stderr.Close()
	env := taskEnvironment(start.GetEnvironment(), own)
	cmd := &exec.Cmd{
		Path: stepd.LookPath(start.GetCommand()[0], env["PATH"], start.GetWorkDir()), Args: start.GetCommand(), Env: env.List(), Dir: start.GetWorkDir(),
		Stdout: stdout, Stderr: stderr, SysProcAttr: &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL},
	}
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	return cmd, stdin, err
}

// controlTask passes input and signals to a task. srun sends input only after the previous chunk has been
// acknowledged, so a task that does not read cannot delay a signal.
func controlTask(l *link, pid int, stdin io.WriteCloser) {
	for {
		f, err := l.receive()
		switch {
		case err != nil:
			if !errors.Is(err, net.ErrClosed) && !errors.Is(err, io.ErrClosedPipe) { // otherwise the task has exited
				_ = syscall.Kill(-pid, syscall.SIGKILL)
			}
			return
		case f.GetStdinClosed():
			stdin.Close()
		case syscall.Signal(f.GetSignal()) == syscall.SIGTERM || syscall.Signal(f.GetSignal()) == syscall.SIGKILL:
			_ = syscall.Kill(-pid, syscall.Signal(f.GetSignal()))
		case f.GetSignal() != 0:
			_ = syscall.Kill(pid, syscall.Signal(f.GetSignal()))
		default:
			go func() {
				_, err := stdin.Write(f.GetStdin())
				l.send(&frame{Body: &berthv1.SlurmTaskFrame_StdinClosed{StdinClosed: err != nil}})
			}()
		}
	}
}
