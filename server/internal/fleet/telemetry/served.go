package telemetry

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// ServedSince sums the requests that allocations have served, over all their services. It returns nil
// if none is known, or if s is nil.
func (s *Store) ServedSince(view *state.View, allocIDs []string, since time.Time) *berthv1.RequestCounts {
	if s == nil {
		return nil
	}
	var sum Counts
	seen := map[Service]bool{}
	for _, id := range allocIDs {
		for i := range view.ServicesOfAlloc(id) {
			key := Service{Namespace: i.GetNamespace(), Name: i.GetService()}
			if seen[key] {
				continue
			}
			seen[key] = true
			traffic, known := s.TrafficSince(key, since, time.Now())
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
