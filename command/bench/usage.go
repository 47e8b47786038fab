package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server"
)

const (
	// usageRounds is the number of pairs of runs in CompareUsage.
	usageRounds = 3
	// usageWindow exceeds the longest interval between two usage reports of a node.
	usageWindow = 35 * time.Second
)

// sendUsage sends a report like a real agent's after a delay, and then each period.
func (s *simAgent) sendUsage(ctx context.Context, wait time.Duration) {
	time.AfterFunc(wait, func() {
		period := time.Duration(s.usagePeriod.Load())
		report := &berthv1.UsageReport{Node: &berthv1.NodeSample{CpuMilli: 8000, MemoryMib: 4096}, Period: durationpb.New(period)}
		s.allocsMu.Lock()
		for id := range s.allocs {
			report.Allocs = append(report.Allocs, &berthv1.AllocSample{AllocId: id.String(), CpuMilli: 5, MemoryMib: 8, UptimeSeconds: 60})
		}
		s.allocsMu.Unlock()
		m, err := proto.Marshal(&berthv1.AgentMessage{Body: &berthv1.AgentMessage_Usage{Usage: report}})
		if err == nil && ctx.Err() == nil && s.send(m) == nil {
			s.sendUsage(ctx, period)
		}
	})
}

// measureUsage watches the Raft log while every node reports at least once.
func (r *run) measureUsage(ctx context.Context, leader *server.Server, result *Result) error {
	var before uint64
	for _, wait := range []time.Duration{5 * time.Second, usageWindow} { // the last jobs settle first
		before = leader.Stats().LogEntries
		if delay.Sleep(ctx, wait) != nil {
			return ctx.Err()
		}
	}
	result.UsageEntries = leader.Stats().LogEntries - before
	conn, err := r.conn(r.addresses[r.leader.Load()])
	if err != nil {
		return err
	}
	for n := range leader.Store().View().Nodes("") {
		h, err := berthv1.NewUsageServiceClient(conn).GetNodeUsageHistory(ctx, &berthv1.GetNodeUsageHistoryRequest{NodeId: n.GetId()})
		if err != nil {
			return fmt.Errorf("reading the usage of %s: %w", n.GetName(), err)
		}
		if len(h.GetUsage()) > 0 && len(h.GetUsage()[0].GetPoints()) > 0 {
			result.ReportingNodes++
		}
	}
	return nil
}

// UsageCost compares runs in which agents report their usage with runs in which they do not.
type UsageCost struct {
	Without []*Result `json:"without_usage"`
	With    []*Result `json:"with_usage"`
}

// CompareUsage alternates between runs without and with usage reports.
func (p Plane) CompareUsage(ctx context.Context) (c UsageCost, err error) {
	p.rateOnly = true
	for range usageRounds {
		for _, results := range []*[]*Result{&c.Without, &c.With} {
			p.usage = results == &c.With
			result, err := p.Run(ctx)
			if err != nil {
				return c, err
			}
			*results = append(*results, result)
		}
	}
	return c, nil
}

// String returns a table of the pairs of runs, and the median of their ratios.
func (c UsageCost) String() string {
	text := "durable/s without  with usage  ratio  reporting nodes  Raft entries while idle\n"
	var ratios []float64
	for i, with := range c.With {
		ratios = append(ratios, with.AllocsPerSecond/c.Without[i].AllocsPerSecond)
		text += fmt.Sprintf("%17.0f %11.0f %5.2fx %16d %24d\n", c.Without[i].AllocsPerSecond, with.AllocsPerSecond, ratios[i], with.ReportingNodes, with.UsageEntries)
	}
	slices.Sort(ratios)
	return text + fmt.Sprintf("median ratio %.2fx\n", ratios[len(ratios)/2])
}
