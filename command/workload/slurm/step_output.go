//go:build linux

package slurm

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/internal/lib/streamio"
	"github.com/berthd/berth/internal/workload/slurm/stepd"
)

// drainDelay is how long the output of a task's leftover processes is read after the task has exited.
const drainDelay = time.Second

// taskOutput relays the output of a task. Unlike exec.Cmd.WaitDelay, it loses none of it to a slow receiver.
type taskOutput struct {
	pipes  []*os.File
	relays sync.WaitGroup
}

// open returns the file at path or, if path is empty, a pipe whose data goes to send. The caller must close the result.
func (o *taskOutput) open(path string, send func([]byte)) (*os.File, error) {
	if path != "" {
		return stepd.OpenOutput(path, true) // srun has truncated it
	}
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	o.pipes = append(o.pipes, r)
	to := streamio.WriterFunc(func(data []byte) (int, error) {
		send(data)
		return len(data), nil
	})
	o.relays.Go(func() {
		defer r.Close()
		if _, err := io.Copy(to, r); errors.Is(err, os.ErrDeadlineExceeded) {
			_ = r.SetReadDeadline(time.Time{})
			_, _ = io.CopyN(to, r, unreadBytes(r)) // to never fails
		}
	})
	return w, nil
}

// drain returns once all that an exited task has written is sent, and what its leftover processes write within drainDelay.
func (o *taskOutput) drain() {
	for _, r := range o.pipes {
		_ = r.SetReadDeadline(time.Now().Add(drainDelay)) // fails if the output has ended
	}
	o.relays.Wait()
}

// unreadBytes returns the number of bytes in a pipe.
func unreadBytes(pipe *os.File) int64 {
	var n uint32
	if raw, err := pipe.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { n, _ = unix.IoctlGetUint32(int(fd), unix.TIOCINQ) })
	}
	return int64(n)
}
