package qemu

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/drivers/attach"
	"github.com/berthd/berth/drivers/logs"
	"github.com/berthd/berth/drivers/qemu/machine"
	"github.com/berthd/berth/drivers/qemu/sock"
	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/wake"
)

// console copies a VM's output to the task's logs and shares its serial console.
//
// All output, including the output for viewers, is read from QEMU's log file, so scrollback and
// live output never overlap. The console socket carries input. Output on the socket is discarded,
// and serves only as a signal that the file has grown.
//
// The socket is connected only while there are viewers. When its buffer is full, QEMU retries
// the write and logs the byte again, which would duplicate output whenever the agent is slow.
type console struct {
	dir  stateDir
	task *drivers.Task

	wake         chan struct{} // signals that there may be new output
	viewerJoined chan struct{} // signals that a viewer has joined
	joins        chan *attach.Viewer
	done         chan struct{} // closed when run returns

	mu      sync.Mutex
	viewers map[*attach.Viewer]bool
	conn    net.Conn      // nil if not connected
	open    chan struct{} // closed when conn is set; replaced when the connection breaks
}

// scrollback is the maximum history sent to a new viewer, in bytes.
const scrollback = 64 << 10

func newConsole(dir stateDir, t *drivers.Task) *console {
	return &console{
		dir: dir, task: t, wake: make(chan struct{}, 1), joins: make(chan *attach.Viewer), done: make(chan struct{}),
		viewers: map[*attach.Viewer]bool{}, open: make(chan struct{}), viewerJoined: make(chan struct{}, 1),
	}
}

// run copies output until ctx is cancelled, then flushes the remainder.
func (c *console) run(ctx context.Context) {
	defer close(c.done)
	var reader sync.WaitGroup
	reader.Go(func() { c.listen(ctx) })
	defer reader.Wait()
	out, err := c.tail(machine.ConsoleLog, "stdout")
	if err != nil {
		return // the directory is gone
	}
	defer out.close()
	errOut, err := c.tail(errorsFile, "stderr")
	if err != nil {
		return
	}
	defer errOut.close()
	flush := func() {
		_ = out.copyAvailable(c.broadcast)
		_ = errOut.copyAvailable(func([]byte) {})
		c.dir.limitReadyLog()
	}
	// QEMU writes to the socket a moment before it writes to the file.
	const retryDelay, pollInterval = 5 * time.Millisecond, 500 * time.Millisecond
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-c.wake:
			flush()
			timer.Reset(retryDelay)
		case <-timer.C:
			before := out.offset
			if flush(); out.offset > before {
				timer.Reset(10 * retryDelay)
			} else {
				timer.Reset(pollInterval)
			}
		case v := <-c.joins:
			flush()
			v.Add(recentOutput(c.task, scrollback))
			c.mu.Lock()
			c.viewers[v] = true
			c.mu.Unlock()
			wake.Signal(c.viewerJoined)
		case <-ctx.Done():
			flush()
			return
		}
	}
}

func (c *console) tail(file, stream string) (*tail, error) {
	t := c.task
	return openTail(c.dir.path(file), logs.Open(t.Dirs.Logs, t.Name, stream, t.Logs.MaxFiles, t.Logs.MaxFileBytes))
}

func (c *console) broadcast(b []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for v := range c.viewers {
		v.Add(b)
	}
}

func (c *console) hasViewers() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.viewers) > 0
}

// drain discards the socket's output until the connection fails or all viewers have left. It keeps
// the connection open a while longer so that the guest can read the last viewer's input.
func (c *console) drain(conn net.Conn) {
	const linger = 30 * time.Second
	buf := make([]byte, 4<<10)
	for watched := true; watched; {
		watched = c.hasViewers()
		err := conn.SetReadDeadline(time.Now().Add(linger))
		for err == nil {
			_, err = conn.Read(buf)
			wake.Signal(c.wake)
		}
		if !os.IsTimeout(err) {
			return
		}
		select {
		case <-c.viewerJoined:
			watched = true
		default:
		}
	}
}

// listen keeps the console's socket connected while there are viewers.
func (c *console) listen(ctx context.Context) {
	for ctx.Err() == nil {
		if !c.hasViewers() {
			select {
			case <-c.viewerJoined:
			case <-ctx.Done():
				return
			}
		}
		conn, err := sock.Dial(ctx, string(c.dir), machine.ConsoleSocket)
		if err != nil {
			delay.Sleep(ctx, 200*time.Millisecond)
			continue
		}
		c.mu.Lock()
		c.conn = conn
		close(c.open)
		c.mu.Unlock()
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		c.drain(conn)
		stop()
		conn.Close()
		c.mu.Lock()
		c.conn, c.open = nil, make(chan struct{})
		c.mu.Unlock()
	}
}

// sendInput writes to the serial port. It blocks while the guest is not reading.
func (c *console) sendInput(b []byte) {
	for len(b) > 0 {
		c.mu.Lock()
		conn, open := c.conn, c.open
		c.mu.Unlock()
		if conn == nil {
			select {
			case <-open:
				continue
			case <-c.done:
				return
			}
		}
		n, err := conn.Write(b)
		b = b[n:]
		if err != nil {
			select {
			case <-c.done:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
}

// attach shares the console with rw.
func (c *console) attach(ctx context.Context, rw io.ReadWriter, exited <-chan struct{}) error {
	v := attach.NewViewer()
	select {
	case c.joins <- v:
	case <-c.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.viewers, v)
	}()
	return v.Serve(ctx, rw, c.sendInput, exited, c.done)
}

// recentOutput returns the end of a task's standard output from its log files.
func recentOutput(t *drivers.Task, limit int) []byte {
	prefix := filepath.Join(t.Dirs.Logs, t.Name+".stdout.")
	names, _ := filepath.Glob(prefix + "*")
	number := func(name string) int {
		n, _ := strconv.Atoi(strings.TrimPrefix(name, prefix))
		return n
	}
	slices.SortFunc(names, func(a, b string) int { return number(b) - number(a) })
	var all []byte
	for _, name := range names {
		b, err := os.ReadFile(name)
		if err != nil || len(all) >= limit {
			break
		}
		all = append(b, all...)
	}
	return all[max(0, len(all)-limit):]
}
