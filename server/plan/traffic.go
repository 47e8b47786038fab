package plan

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/telemetry"
)

// servedSince implements reconcile.Input.Requests. It sums over all services that the allocations have.
func (l *Loop) servedSince(allocIDs []string, since time.Time) *berthv1.RequestCounts {
	if l.cfg.Telemetry == nil {
		return nil
	}
	var sum telemetry.Counts
	seen := map[telemetry.Service]bool{}
	for _, id := range allocIDs {
		for i := range l.view.ServicesOfAlloc(id) {
			key := telemetry.Service{Namespace: i.GetNamespace(), Name: i.GetService()}
			if seen[key] {
				continue
			}
			seen[key] = true
			traffic, known := l.cfg.Telemetry.TrafficSince(key, since, time.Now())
			if !known {
				continue // the counts may lack the latest errors
			}
			for _, id := range allocIDs {
				sum = sum.Plus(traffic.Instances[id])
			}
		}
	}
	if sum.Requests == 0 {
		return nil
	}
	return &berthv1.RequestCounts{
		Requests: sum.Requests, Errors: min(sum.Errors, sum.Requests), MeanLatency: durationpb.New(sum.Latency / time.Duration(sum.Requests)),
	}
}
