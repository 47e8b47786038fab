package container

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/cgroup"
	"github.com/berthd/berth/drivers/internal/logcopy"
	"github.com/berthd/berth/internal/lib/delay"
)

const (
	// loggerGroup is the cgroup of the log copiers, shared with the exec driver's shims.
	loggerGroup = "shims"
	// drainTimeout bounds the wait for the last output of a container that has exited.
	drainTimeout = 10 * time.Second
)

// logger manages the process that copies a container's output from two FIFOs to its log files.
// The process holds a file lock, so a restarted agent can check whether it is still running.
type logger struct {
	stdout, stderr, lockFile string

	program func() string
	args    []string
	child   atomic.Pointer[os.Process] // set if this agent must reap the process
}

func newLogger(t *drivers.Task, host *cgroup.Host, program func() string) *logger {
	return &logger{
		stdout: filepath.Join(t.Dirs.State, "stdout"), stderr: filepath.Join(t.Dirs.State, "stderr"),
		lockFile: filepath.Join(t.Dirs.State, "logger.lock"), program: program,
		args: logcopy.Args(t.Dirs.Logs, t.Name, t.Logs.MaxFiles, t.Logs.MaxFileBytes, host.Group(loggerGroup).Procs()),
	}
}

// start starts the copier and holds the FIFOs open while connect lets the shim open them. If
// connect fails or the agent dies first, the copier reads EOF and exits.
func (l *logger) start(connect func() error) error {
	if err := os.WriteFile(l.lockFile, nil, 0o600); err != nil {
		return err
	}
	for _, path := range []string{l.stdout, l.stderr} {
		if err := syscall.Mkfifo(path, 0o600); err != nil {
			return &os.PathError{Op: "mkfifo", Path: path, Err: err}
		}
		writer, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer writer.Close()
	}
	if err := l.ensure(); err != nil {
		return err
	}
	return connect()
}

// ensure starts a copier unless one is running. The shim keeps the FIFOs open for reading, so a
// container whose copier was killed blocks on a full pipe until the next one starts.
func (l *logger) ensure() error {
	lock, err := l.tryLock()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil
	} else if err != nil {
		return err
	}
	defer lock.Close()
	var files []*os.File
	for _, path := range []string{os.DevNull, os.DevNull, os.DevNull, l.stdout, l.stderr} {
		f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		files = append(files, f)
	}
	child, err := os.StartProcess(l.program(), l.args, &os.ProcAttr{
		Dir: filepath.Dir(l.lockFile), Env: []string{"GOMAXPROCS=1", "GOGC=25"},
		Files: append(files, lock), Sys: &syscall.SysProcAttr{Setsid: true},
	})
	l.child.Store(child)
	return err
}

// tryLock takes the copier's lock and reaps its previous holder. It fails with EWOULDBLOCK while
// a copier runs.
func (l *logger) tryLock() (*os.File, error) {
	lock, err := os.Open(l.lockFile)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		lock.Close()
		return nil, err
	}
	if child := l.child.Swap(nil); child != nil {
		_, _ = child.Wait()
	}
	return lock, nil
}

// drain waits until the copier has written all output and exited.
func (l *logger) drain(ctx context.Context) {
	delay.Poll(ctx, drainTimeout, func() bool {
		lock, err := l.tryLock()
		if err == nil {
			lock.Close()
		}
		return !errors.Is(err, syscall.EWOULDBLOCK)
	})
}

// Helper is the process that copies a container's logs, unless Config.LogProgram names another program.
var Helper = logcopy.Helper
