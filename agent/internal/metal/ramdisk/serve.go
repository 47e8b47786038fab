package ramdisk

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/metal/order"
)

const reportInterval = time.Second

// machine runs the conductor's orders.
type machine struct {
	// root is the prefix of /sys and /dev. executable is the berth binary.
	root, executable string
	hello            *order.Hello
	neighbors        *neighbors
	flags            privateFlags
	log              *slog.Logger
	// diskWait is how long after the start a missing disk may still appear.
	diskWait time.Duration
	started  time.Time
}

// execution is an order that is running or has finished.
type execution struct {
	cancel context.CancelFunc
	done   chan struct{}

	mu     sync.Mutex
	report order.Report
}

func (e *execution) update(change func(*order.Report)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	change(&e.report)
}

func (e *execution) snapshot() order.Report {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.report
}

// stop cancels the order, and waits until it no longer uses any disk.
func (e *execution) stop() {
	if e.cancel != nil {
		e.cancel()
		<-e.done
	}
}

// serve reports to the conductor and runs its orders until ctx is cancelled.
func (m *machine) serve(ctx context.Context, c *client) error {
	m.started = time.Now()
	current := &execution{}
	defer func() { current.stop() }()
	var helloSent bool
	var lastError string
	var finished chan struct{}
	started := map[string]bool{}
	for {
		var reply order.Reply
		var err error
		if !helloSent {
			if err = c.post(ctx, order.PathHello, m.hello, nil); err == nil {
				helloSent = true
				m.log.Info("connected", "conductor", c.url, "disks", len(m.hello.Disks))
			}
		}
		if helloSent {
			err = c.post(ctx, order.PathReport, current.snapshot(), &reply)
		}
		switch {
		case hasStatus(err, http.StatusUnauthorized):
			helloSent = false
		case hasStatus(err, http.StatusForbidden):
			// A rescue shell needs no conductor, so only an unfinished order is cancelled.
			if current.snapshot().Result == nil {
				current.stop()
			}
		case err == nil && reply.Order != nil && !started[reply.Order.ID]:
			started[reply.Order.ID] = true
			current.stop()
			current = m.start(ctx, c, reply.Order)
			finished = current.done
		}
		if err != nil && err.Error() != lastError {
			lastError = err.Error()
			m.log.Warn("the conductor did not accept the request", "err", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-finished:
			finished = nil
		case <-time.After(reportInterval):
		}
	}
}

func (m *machine) start(ctx context.Context, c *client, o *order.Order) *execution {
	ctx, cancel := context.WithCancel(ctx)
	e := &execution{cancel: cancel, done: make(chan struct{}), report: order.Report{OrderID: o.ID}}
	go func() {
		defer close(e.done)
		m.log.Info("order accepted", "order", o.ID)
		result := m.execute(ctx, o, c.fetch, func(p order.Progress) {
			if last := e.snapshot().Progress; p.Stage != last.Stage || p.Disk != last.Disk {
				m.log.Info(p.Stage, "disk", cmp.Or(p.Disk.Serial, p.Disk.WWN, p.Disk.Path))
			}
			e.update(func(r *order.Report) { r.Progress = p })
		})
		if result.Error == "" {
			m.log.Info("order completed", "order", o.ID)
		} else {
			m.log.Error("order failed", "order", o.ID, "err", result.Error)
		}
		e.update(func(r *order.Report) { r.Result = result })
	}()
	return e
}
