package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Daemon is a process that outlives the agent. The value is the path, without an extension, of its
// files. The process inherits a lock, so a reused pid is never mistaken for it.
type Daemon string

// daemonScript records the pid. It also asks the OOM killer to prefer the tasks that depend on the daemon.
const daemonScript = `umask 077; echo $$ >"$0"; { echo -900 >/proc/self/oom_score_adj; } 2>/dev/null; exec "$@"`

// Start starts the daemon in dir, and waits until ready returns true. The caller stops the daemon
// after an error.
func (d Daemon) Start(ctx context.Context, dir string, timeout time.Duration, ready func() bool, line ...string) error {
	lock, err := os.OpenFile(string(d)+".lock", os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("%s is already running", line[0])
	}
	_ = os.Remove(string(d) + ".pid")
	log, err := os.OpenFile(string(d)+".log", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command("/bin/sh", append([]string{"-c", daemonScript, string(d) + ".pid"}, line...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = dir, log, log, []*os.File{lock}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	waiting, exited := context.WithCancel(ctx)
	defer exited()
	go func() { // exits with the process
		_ = cmd.Wait()
		exited()
	}()
	switch {
	case Poll(waiting, timeout, ready):
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case waiting.Err() != nil:
		return errors.New(d.LastOutput())
	}
	return fmt.Errorf("%s did not start within %v", line[0], timeout)
}

// LastOutput returns the last line of the daemon's output.
func (d Daemon) LastOutput() string {
	out, _ := os.ReadFile(string(d) + ".log")
	if line := lastLine(string(out)); line != "" {
		return line
	}
	return "the process exited without a message"
}

// Started reports whether Start was called, even if the daemon has exited since.
func (d Daemon) Started() bool {
	_, err := os.Lstat(string(d) + ".lock")
	return err == nil
}

// Running reports whether the daemon is alive.
func (d Daemon) Running() bool {
	lock, err := os.Open(string(d) + ".lock")
	if err != nil {
		return !errors.Is(err, os.ErrNotExist) // unknown is not dead
	}
	defer lock.Close()
	if unix.Flock(int(lock.Fd()), unix.LOCK_SH|unix.LOCK_NB) != nil {
		return true
	}
	_ = unix.Flock(int(lock.Fd()), unix.LOCK_UN) // a concurrent fork may hold a copy of the descriptor
	return false
}

// Stop terminates the daemon, and kills it after the grace period.
func (d Daemon) Stop(ctx context.Context, grace time.Duration) error {
	exitsOn := func(signal syscall.Signal) func() bool {
		sent := false
		return func() bool {
			if !d.Running() {
				return true
			}
			text, _ := os.ReadFile(string(d) + ".pid")
			if pid, _ := strconv.Atoi(strings.TrimSpace(string(text))); pid > 1 && !sent {
				sent = syscall.Kill(pid, signal) == nil
			}
			return false
		}
	}
	if grace > 0 && Poll(ctx, grace, exitsOn(syscall.SIGTERM)) || ctx.Err() == nil && Poll(ctx, 10*time.Second, exitsOn(syscall.SIGKILL)) {
		return nil
	}
	return fmt.Errorf("the process in %s.pid has not exited", d)
}
