//go:build linux

package slurm

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestInputErrorKillsTheTasks(t *testing.T) {
	local, remote := net.Pipe()
	defer local.Close()
	failed := make(chan error, 1)
	go broadcast(iotest.ErrReader(syscall.EISDIR), []*task{{link: newLink(local)}}, failed)
	if f, err := newLink(remote).receive(); f.GetSignal() != uint32(syscall.SIGKILL) {
		t.Fatalf("the task receives %v, %v", f, err)
	}
	if err := <-failed; !errors.Is(err, syscall.EISDIR) {
		t.Errorf("the error is %v", err)
	}
}

// The task exits with its output still in the pipe, and srun reads nothing for longer than drainDelay.
func TestSlowReaderGetsAllOutput(t *testing.T) {
	t.Parallel()
	const size = 60000 // more than one frame, and less than a pipe
	for name, script := range map[string]string{
		"alone":                   "head -c 60000 /dev/zero",
		"with a leftover process": "sleep 30 & head -c 60000 /dev/zero",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			local, remote := net.Pipe()
			defer local.Close()
			go serveTask(newLink(remote), nil)
			l := newLink(local)
			start := &berthv1.SlurmTaskFrame_Start{Command: []string{"sh", "-c", script}, Environment: []string{"PATH=/usr/bin:/bin"}, WorkDir: t.TempDir()}
			l.send(&frame{Body: &berthv1.SlurmTaskFrame_Start_{Start: start}})
			time.Sleep(drainDelay + drainDelay/2)
			for received := 0; ; {
				f, err := l.receive()
				if err != nil {
					t.Fatal(err)
				}
				if received += len(f.GetStdout()); f.GetExit() != nil {
					if received != size || f.GetExit().GetCode() != 0 {
						t.Errorf("received %d of %d bytes, and the exit %v", received, size, f.GetExit())
					}
					return
				}
			}
		})
	}
}
