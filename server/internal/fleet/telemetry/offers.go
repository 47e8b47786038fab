package telemetry

import (
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// offerLifetime is how long a node's offer is current. Agents repeat it every 10 s.
	offerLifetime = 30 * time.Second
	// maxOfferBytes keeps a batch of offers within one log entry.
	maxOfferBytes = 160
)

type offer struct {
	*berthv1.BestEffortOffer
	expires time.Time
}

func (s *Store) recordOffer(r *berthv1.UsageReport, now time.Time) {
	if o := r.GetBestEffort(); o != nil && proto.Size(o) <= maxOfferBytes {
		s.offers[r.GetNodeId()] = offer{o, now.Add(offerLifetime)}
	}
}

// Offer returns a node's current capacity for best-effort work, or nil if it is unknown. The caller
// must not modify it.
func (s *Store) Offer(nodeID string, now time.Time) *berthv1.BestEffortOffer {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if o := s.offers[nodeID]; !o.expires.Before(now) {
		return o.BestEffortOffer
	}
	return nil
}
