package dispatch

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// usageBatchDelay is how long a report that is not urgent waits to be batched.
	usageBatchDelay = 250 * time.Millisecond
	// usageTimeout limits one call to the leader.
	usageTimeout = 2 * time.Second
	// maxUsageBatch limits the bytes of one call, and of one report. maxUsageBatches full batches
	// wait for a slow leader; further reports are dropped.
	maxUsageBatch   = 1 << 20
	maxUsageBatches = 8
)

// usagePeriod returns the sampling interval for agents, which grows with the cluster as the
// heartbeat interval does.
func (d *Dispatcher) usagePeriod(heartbeat time.Duration) *durationpb.Duration {
	if d.cfg.Telemetry == nil {
		return nil
	}
	return durationpb.New(min(max(5*heartbeat, 5*time.Second), 30*time.Second))
}

// usageQueue batches the agents' measurements for the leader.
type usageQueue struct {
	pending, urgent chan struct{} // capacity 1

	mu       sync.Mutex
	batches  []*berthv1.RecordUsageRequest
	lastSize int // bytes in the last batch
}

func newUsageQueue() *usageQueue {
	return &usageQueue{pending: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

func (q *usageQueue) add(report *berthv1.UsageReport) {
	size := proto.Size(report)
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.batches) == 0 || q.lastSize+size > maxUsageBatch {
		if size > maxUsageBatch || len(q.batches) == maxUsageBatches {
			return
		}
		q.batches, q.lastSize = append(q.batches, &berthv1.RecordUsageRequest{}), 0
	}
	last := q.batches[len(q.batches)-1]
	last.Reports = append(last.Reports, report)
	q.lastSize += size
	signal := q.pending
	if report.GetUrgent() {
		signal = q.urgent
	}
	wake.Signal(signal)
}

func (q *usageQueue) take() []*berthv1.RecordUsageRequest {
	q.mu.Lock()
	defer q.mu.Unlock()
	batches := q.batches
	q.batches = nil
	return batches
}

// forwardUsage sends the queued reports to the leader. It does not retry: the next reports replace
// them, and a leader of an earlier release accepts none.
func (d *Dispatcher) forwardUsage(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.usage.urgent:
		case <-d.usage.pending:
			select {
			case <-ctx.Done():
			case <-d.usage.urgent:
			case <-time.After(usageBatchDelay):
			}
		}
		limited, cancel := context.WithTimeout(ctx, usageTimeout)
		for _, batch := range d.usage.take() {
			if _, err := onLeader(limited, d, batch, d.RecordUsage, berthv1.InternalServiceClient.RecordUsage); err != nil {
				d.log.Debug("cannot forward usage reports to the leader", "error", err)
				break
			}
		}
		cancel()
	}
}

// RecordUsage implements berthv1.InternalServiceServer.
func (d *Dispatcher) RecordUsage(_ context.Context, req *berthv1.RecordUsageRequest) (*berthv1.RecordUsageResponse, error) {
	if !d.cfg.Cluster.IsLeader() {
		return nil, problem.Wire(problem.New(problem.Unavailable, "", "this server is not the leader"))
	}
	if d.cfg.Telemetry != nil {
		d.cfg.Telemetry.Record(d.cfg.Store.View(), time.Now(), req.GetReports()...)
	}
	return &berthv1.RecordUsageResponse{}, nil
}
