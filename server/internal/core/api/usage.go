package api

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/fleet/usage"
)

const maxFailingJobs = 20

// usageService reports allocated and measured resource usage.
type usageService struct {
	berthv1.UnimplementedUsageServiceServer
	a *API
}

func (s usageService) GetFleetUsage(ctx context.Context, _ *berthv1.GetFleetUsageRequest) (*berthv1.FleetUsage, error) {
	all, allowed := s.a.usage.Report(s.a.store.View()).Fleet, rpc.PermissionsOf(ctx)
	fleet := &berthv1.FleetUsage{
		Capacity: all.GetCapacity(), Allocated: all.GetAllocated(), Nodes: all.GetNodes(), Allocs: all.GetAllocs(),
		UnhealthyDevices: all.GetUnhealthyDevices(), Ranges: all.GetRanges(),
	}
	for _, job := range all.GetFailingJobs() {
		if len(fleet.FailingJobs) < maxFailingJobs && visible(allowed, job) {
			fleet.FailingJobs = append(fleet.FailingJobs, job)
		}
	}
	s.a.addJobHealth(fleet, allowed)
	return fleet, nil
}

func (s usageService) ListNodeSummaries(ctx context.Context, q *berthv1.ListNodeSummariesRequest) (*berthv1.ListNodeSummariesResponse, error) {
	p, err := rpc.NewPager(q, &berthv1.NodeSummary{})
	if err != nil {
		return nil, err
	}
	all := s.a.usage.Report(s.a.store.View()).Nodes
	start, _ := slices.BinarySearchFunc(all, max(p.Start(), q.GetFrom()), func(n *berthv1.NodeSummary, key string) int { return strings.Compare(usage.Key(n), key) })
	page, next, err := p.Page(ctx, rpc.WithPrefix(slices.Values(all[start:]), p.Prefix, (*berthv1.NodeSummary).GetName, true), usage.Key)
	return &berthv1.ListNodeSummariesResponse{Nodes: page, NextPageToken: next}, err
}

func (s usageService) GetAllocStats(ctx context.Context, q *berthv1.GetAllocStatsRequest) (*berthv1.AllocStats, error) {
	q = proto.CloneOf(q)
	frame, err := s.a.backend.RequestAlloc(ctx, &q.AllocId, nil, rpc.EveryTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_AllocStats{AllocStats: q}})
	if err != nil {
		return nil, err
	}
	return rpc.CheckResponse(frame.GetAllocStats())
}

// leaderUsage returns the current usage on the leader, and nil on other servers.
func (a *API) leaderUsage() *usage.Report {
	if !a.leadership.IsLeader() {
		return nil
	}
	return a.usage.Report(a.store.View())
}
