package api

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/rpc"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

func (s usageService) GetNodeUsageHistory(_ context.Context, q *berthv1.GetNodeUsageHistoryRequest) (*berthv1.UsageHistory, error) {
	window, invalidWindow := historyWindow(q.GetWindow())
	node, err := rpc.FindNode(s.a.store.View(), q.GetNodeId())
	if err = cmp.Or(invalidWindow, err); err != nil {
		return nil, err
	}
	return s.a.telemetry.NodeHistory(node, time.Now(), window)
}

func (s usageService) GetJobUsageHistory(_ context.Context, q *berthv1.GetJobUsageHistoryRequest) (*berthv1.UsageHistory, error) {
	window, invalidWindow := historyWindow(q.GetWindow())
	job, err := findJob(s.a.store.View(), rpc.NamespaceOf(q), q.GetJob())
	if err = cmp.Or(invalidWindow, err); err != nil {
		return nil, err
	}
	history, err := s.a.telemetry.JobHistory(job, time.Now(), window)
	if err != nil {
		return nil, err
	}
	if deleted := s.a.store.View().DeletedNamespace(job.GetNamespace()); deleted != nil {
		for _, series := range history.GetTraffic() { // which is kept by the service's name
			series.Points = slices.DeleteFunc(series.Points, func(p *berthv1.TrafficPoint) bool {
				return p.GetTime().AsTime().Before(deleted.GetDeleteTime().AsTime())
			})
		}
	}
	return history, nil
}

func historyWindow(d *durationpb.Duration) (time.Duration, error) {
	window := cmp.Or(d.AsDuration(), time.Hour)
	if window < 0 || window > telemetry.MaxWindow {
		return 0, problem.New(problem.Invalid, "window", "invalid window %s", window).WithRemedy("use a positive duration of at most 366 days")
	}
	return window, nil
}
