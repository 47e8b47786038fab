package conductor

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/delay"
	"github.com/berthd/berth/internal/lib/streamio"
)

const (
	// consoleSize is how much of the serial output is kept, in bytes.
	consoleSize = 64 << 10
	// A lost console is reconnected after a delay that grows from minReconnect to maxReconnect.
	minReconnect, maxReconnect = 500 * time.Millisecond, 30 * time.Second
)

// console shares a BMC's single serial-over-LAN session between the recorder and attached
// operators. It is connected only while it has a holder.
type console struct {
	bmc   BMC
	input chan []byte
	wg    sync.WaitGroup

	mu         sync.Mutex
	holders    int
	closed     bool
	disconnect context.CancelFunc
	ended      chan struct{} // closed when the last session has ended
	recorded   []byte
	written    int64         // offset of the end of recorded
	failure    error         // why the console cannot be used; nil while trying
	changed    chan struct{} // closed and replaced on output and failure
}

func newConsole(b BMC) *console {
	c := &console{bmc: b, input: make(chan []byte, 16), disconnect: func() {}, ended: make(chan struct{}), changed: make(chan struct{})}
	close(c.ended)
	return c
}

// hold keeps the console connected until ctx is cancelled.
func (c *console) hold(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return
	}
	if c.holders++; c.holders == 1 || c.failure != nil {
		c.disconnect()
		sessionCtx, disconnect := context.WithCancel(context.WithoutCancel(ctx))
		previous, ended := c.ended, make(chan struct{})
		c.disconnect, c.ended, c.failure = disconnect, ended, nil
		c.wg.Go(func() {
			defer close(ended)
			<-previous
			c.connect(sessionCtx)
		})
	}
	context.AfterFunc(ctx, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.holders--; c.holders == 0 {
			c.disconnect()
		}
	})
}

// linger keeps the console connected for the duration d.
func (c *console) linger(ctx context.Context, d time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, d)
	context.AfterFunc(ctx, cancel)
	c.hold(ctx)
}

func (c *console) close() {
	c.mu.Lock()
	c.closed = true
	c.disconnect()
	c.mu.Unlock()
	c.wg.Wait()
}

// connect keeps a session open until ctx is cancelled. Many BMCs drop it when the power changes.
func (c *console) connect(ctx context.Context) {
	backoff := delay.Doubling(minReconnect, maxReconnect)
	for failures := 0; ctx.Err() == nil; {
		session, end := context.WithCancel(ctx)
		start, offset := time.Now(), c.offset()
		err := c.bmc.Console(session, c.inputUntil(session), c)
		end()
		if failures++; c.offset() != offset || time.Since(start) > maxReconnect {
			backoff.Reset()
			failures = 0
		}
		if err != nil && ctx.Err() == nil && (isPermanent(err) || failures >= 3) {
			c.mu.Lock()
			c.failure = err
			c.notify()
			c.mu.Unlock()
			if isPermanent(err) {
				return
			}
		}
		_ = delay.Sleep(ctx, backoff.NextBackOff())
	}
}

// Write records serial output.
func (c *console) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recorded = append(c.recorded, p...)
	c.recorded = c.recorded[max(0, len(c.recorded)-consoleSize):]
	c.written, c.failure = c.written+int64(len(p)), nil
	c.notify()
	return len(p), nil
}

func (c *console) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// offset returns the number of bytes received so far.
func (c *console) offset() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.written
}

// since returns the buffered output that starts at offset.
func (c *console) since(offset int64) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tail(offset)
}

func (c *console) tail(offset int64) []byte {
	return slices.Clone(c.recorded[max(0, int64(len(c.recorded))-(c.written-offset)):])
}

// follow sends new output until ctx is cancelled or the console fails.
func (c *console) follow(ctx context.Context, offset int64, send func([]byte) error) error {
	for {
		c.mu.Lock()
		data, failure, changed := c.tail(offset), c.failure, c.changed
		offset = c.written
		c.mu.Unlock()
		if len(data) > 0 {
			if err := send(data); err != nil {
				return err
			}
		}
		if failure != nil {
			return failure
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// inputUntil returns the input of attached operators during one session.
func (c *console) inputUntil(session context.Context) io.Reader {
	return streamio.Receiver(func() ([]byte, error) {
		select {
		case data := <-c.input:
			return data, nil
		case <-session.Done():
			return nil, io.EOF
		}
	})
}
