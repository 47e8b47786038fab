// Package daemon starts, stops and supervises the engines that Berth runs, such as OVN, strongSwan and
// qemu-storage-daemon. Most of them outlive the process that started them, so each caller identifies
// its daemon by files, in a format that the releases before it also wrote.
package daemon

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/delay"
)

const (
	// MaxLogBytes is the size above which a log is rotated. One previous file is kept.
	MaxLogBytes = 10 << 20
	// rotatedSuffix is appended to the name of that file.
	rotatedSuffix = ".1"
	// killTimeout is how long a process has to exit after SIGKILL.
	killTimeout = 10 * time.Second
)

// Spawn starts cmd in a session of its own, so that no signal of the caller's terminal reaches it.
// The channel is closed when the process has exited.
func Spawn(cmd *exec.Cmd) (exited <-chan struct{}, err error) {
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setsid = true
	done, started := make(chan struct{}), make(chan error, 1)
	bound := cmd.SysProcAttr.Pdeathsig != 0
	if !bound { // the caller's thread may be in another network namespace
		started <- cmd.Start()
	}
	go func() {
		defer close(done)
		if bound {
			runtime.LockOSThread() // Pdeathsig fires when the parent thread exits
			defer runtime.UnlockOSThread()
			started <- cmd.Start()
		}
		_ = cmd.Wait() // daemons report their failures in their logs
	}()
	return done, <-started
}

// Stop sends SIGTERM, and SIGKILL after the grace period. find reports whether the daemon is alive,
// and returns its PID, or 0 while that is unknown.
func Stop(ctx context.Context, grace time.Duration, find func() (pid int, alive bool)) error {
	exitsOn := func(signal syscall.Signal, timeout time.Duration) bool {
		sent := false
		return delay.Poll(ctx, timeout, func() bool {
			pid, alive := find()
			if alive && pid > 1 && !sent {
				sent = syscall.Kill(pid, signal) == nil
			}
			return !alive
		})
	}
	if grace > 0 && exitsOn(syscall.SIGTERM, grace) || ctx.Err() == nil && exitsOn(syscall.SIGKILL, killTimeout) {
		return nil
	}
	return errors.New("the process does not exit")
}

// LastOutput returns the last line of a daemon's log.
func LastOutput(log string) string {
	data, _ := os.ReadFile(log)
	if text := strings.TrimSpace(string(data)); text != "" {
		return text[strings.LastIndexByte(text, '\n')+1:]
	}
	return "the process exited without a message"
}

// RemoveLog deletes a daemon's log and its rotated part, if they exist.
func RemoveLog(path string) error {
	if err := os.RemoveAll(path + rotatedSuffix); err != nil {
		return err
	}
	return os.RemoveAll(path)
}

// CreateLog opens an empty log for a daemon's output, in the mode that RotateLog needs.
func CreateLog(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
}

// RotateLog empties a log that has grown too large, and keeps its last MaxLogBytes in a second file.
func RotateLog(path string) {
	info, err := os.Stat(path)
	if err != nil || info.Size() <= MaxLogBytes {
		return
	}
	log, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer log.Close()
	// A daemon that opened its log without O_APPEND continues at its old offset, after a hole.
	if start, err := log.Seek(0, unix.SEEK_DATA); err == nil && info.Size()-start <= MaxLogBytes {
		return
	}
	if previous, err := os.OpenFile(path+rotatedSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600); err == nil {
		// On a full disk, freeing the space matters more than the copy.
		_, _ = io.Copy(previous, io.NewSectionReader(log, info.Size()-MaxLogBytes, 2*MaxLogBytes))
		previous.Close()
	}
	_ = log.Truncate(0)
}
