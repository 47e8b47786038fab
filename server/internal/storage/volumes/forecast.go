package volumes

import (
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// The growth of a pool is that since the oldest sample, which is between minWindow and maxWindow old.
const sampleInterval, minWindow, maxWindow = 30 * time.Minute, time.Hour, 24 * time.Hour

type usageSample struct {
	at      time.Time
	usedMiB uint64
}

// continueHistory adds a new probe to the history of the previous one, which may be nil.
func (p *probed) continueHistory(previous *probed, now time.Time) {
	if previous != nil {
		p.history = slices.DeleteFunc(slices.Clone(previous.history), func(s usageSample) bool { return now.Sub(s.at) > maxWindow })
	}
	if p.problem == "" && (len(p.history) == 0 || now.Sub(p.history[len(p.history)-1].at) >= sampleInterval) {
		p.history = append(p.history, usageSample{now, p.usedMiB})
	}
}

// fullIn returns the time until a capacity is used up, or 0 if that is unknown or more than a year away.
func (p *probed) fullIn(capacityMiB uint64, now time.Time) time.Duration {
	if p == nil || len(p.history) == 0 || now.Sub(p.history[0].at) < minWindow || p.usedMiB <= p.history[0].usedMiB || p.usedMiB >= capacityMiB {
		return 0
	}
	left := float64(capacityMiB-p.usedMiB) / float64(p.usedMiB-p.history[0].usedMiB) * float64(now.Sub(p.history[0].at))
	if left > float64(365*maxWindow) {
		return 0
	}
	return time.Duration(left)
}

// Forecast is the last known state of a pool, or of a local pool on one node.
type Forecast struct {
	*berthv1.PoolUsage
	NodeID string
	// Measured reports whether the usage is known.
	Measured bool
	// FullIn is the time until the pool is full, or 0.
	FullIn time.Duration
}

// Forecasts describes all pools without asking any node.
func (m *Manager) Forecasts(view *state.View) (all []Forecast) {
	for _, e := range m.survey(view, "") {
		p := m.usage.pool(e.place)
		all = append(all, Forecast{e.PoolUsage, e.place.NodeID, p != nil && p.problem == "", p.fullIn(e.GetCapacityMib(), time.Now())})
	}
	return all
}
