package api

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/usage"
)

const maxFailingJobs = 20

// usageService reports allocated and measured resource usage.
type usageService struct {
	berthv1.UnimplementedUsageServiceServer
	a *API
}

func (s usageService) GetFleetUsage(ctx context.Context, _ *berthv1.GetFleetUsageRequest) (*berthv1.FleetUsage, error) {
	all, allowed := s.a.usage.Report(s.a.store.View()).Fleet, permissionsOf(ctx)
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
	p, err := newPager(q, &berthv1.NodeSummary{})
	if err != nil {
		return nil, err
	}
	all := s.a.usage.Report(s.a.store.View()).Nodes
	start, _ := slices.BinarySearchFunc(all, max(p.start(), q.GetFrom()), func(n *berthv1.NodeSummary, key string) int { return strings.Compare(usage.Key(n), key) })
	page, next, err := p.page(ctx, withPrefix(slices.Values(all[start:]), p.prefix, (*berthv1.NodeSummary).GetName, true), usage.Key)
	return &berthv1.ListNodeSummariesResponse{Nodes: page, NextPageToken: next}, err
}

func (s usageService) GetAllocStats(ctx context.Context, q *berthv1.GetAllocStatsRequest) (*berthv1.AllocStats, error) {
	q = proto.CloneOf(q)
	frame, err := allocService{a: s.a}.request(ctx, &q.AllocId, nil, everyTask, &berthv1.StreamOrder{Order: &berthv1.StreamOrder_AllocStats{AllocStats: q}})
	if err != nil {
		return nil, err
	}
	return checkResponse(frame.GetAllocStats())
}

// leaderUsage returns the current usage on the leader, and nil on other servers.
func (a *API) leaderUsage() *usage.Report {
	if !a.leadership.IsLeader() {
		return nil
	}
	return a.usage.Report(a.store.View())
}
