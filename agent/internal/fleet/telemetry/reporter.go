// Package telemetry measures the node and its allocations, and queues reports for the session.
//
// Delivery is best effort. Reports are dropped while no server accepts them, because the leader
// dates each report by its arrival and treats a gap as unknown. Package agent runs the sampler, and
// load balancer replicas submit their traffic.
package telemetry

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/berthd/berth/internal/lib/wake"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxQueued is the number of reports that wait for a slow session.
const maxQueued = 64

// Reporter queues reports. It implements session.Usage.
type Reporter struct {
	queue   chan *berthv1.UsageReport
	changed chan struct{} // capacity 1; signals a call of SetPeriod

	mu     sync.Mutex
	period time.Duration
}

// NewReporter returns a Reporter that drops reports until SetPeriod is called.
func NewReporter() *Reporter {
	return &Reporter{queue: make(chan *berthv1.UsageReport, maxQueued), changed: make(chan struct{}, 1)}
}

// Submit takes ownership of a report and queues it without blocking. Servers do not batch an urgent
// report, and the autoscaler acts on it immediately.
func (r *Reporter) Submit(report *berthv1.UsageReport, urgent bool) {
	report.Urgent = urgent
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.period <= 0 {
		return
	}
	select {
	case r.queue <- report:
	default:
	}
}

// Reports returns the queue.
func (r *Reporter) Reports() <-chan *berthv1.UsageReport { return r.queue }

// SetPeriod sets the sampling interval. 0 stops sampling and empties the queue, because an older
// server closes a session that carries a report.
func (r *Reporter) SetPeriod(period time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.period = period
	for period <= 0 && len(r.queue) > 0 {
		select {
		case <-r.queue:
		default:
		}
	}
	wake.Signal(r.changed)
}

func (r *Reporter) currentPeriod() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.period
}

// Run submits samples until ctx is cancelled.
func (r *Reporter) Run(ctx context.Context, s *Sampler) {
	var due <-chan time.Time
	for {
		period := r.currentPeriod()
		if period > 0 && due == nil {
			due = time.After(rand.N(period)) // agents that reconnect together must not report together
		}
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		case <-due:
			if due = nil; period <= 0 {
				continue
			}
			due = time.After(period)
			if report := s.Sample(ctx, period); report != nil {
				r.Submit(report, false)
			}
		}
	}
}
