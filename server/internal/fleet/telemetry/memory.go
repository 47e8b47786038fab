package telemetry

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// memory is a node's report on its memory. Agents repeat it as often as an offer.
type memory struct {
	*berthv1.NodeMemory
	arrived time.Time
}

func (m memory) expired(now time.Time) bool { return now.Sub(m.arrived) > offerLifetime }

func (s *Store) recordMemory(r *berthv1.UsageReport, now time.Time) {
	if m := r.GetMemory(); m != nil {
		s.memory[r.GetNodeId()] = memory{m, now}
	}
}

// Memory returns the current measurement of a node that overcommits memory, or nil if it is unknown. The caller must not
// modify it.
func (s *Store) Memory(nodeID string, now time.Time) *berthv1.NodeMemory {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if m := s.memory[nodeID]; !m.expired(now) {
		return m.NodeMemory
	}
	return nil
}
