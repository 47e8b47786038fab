package scheduler

import (
	"slices"
	"time"

	"github.com/berthd/berth/scheduler/internal/subtree"
)

// A gang that has to wait would start on whichever nodes become free first, which are usually scattered. Its hold is
// therefore steered into one domain, if time limits guarantee that this delays the gang by at most half of its own
// limit. While that hold is valid, the gang starts nowhere else unless it is as close there.

// maxSteeringDelay caps the delay, because a limit of days is often only a pool's default.
const maxSteeringDelay = time.Hour

// steer returns a hold within the smallest kind of domain that could ever hold the gang, or else the earliest hold.
func (f *Fleet) steer(earliest *Hold, plan func([]*Ask) *Hold) *Hold {
	if earliest == nil || earliest.Start().IsZero() || f.requiredLocality(earliest.asks) != nil || !f.prefersLocality(earliest.asks) {
		return earliest
	}
	tolerance := min(earliest.asks[0].Group.job.GetMaxRunTime().AsDuration()/2, maxSteeringDelay)
	for level := 0; level < subtree.Levels && tolerance > 0; level++ {
		rule := &locality{Rule: subtree.Rule{Level: level, MaxDomains: 1}, preferred: true}
		asks := withRule(earliest.asks, rule)
		if f.column(levelAttributes[level]).inUse == 0 || !f.CanEverFit(asks) {
			continue
		}
		if h := plan(asks); h.startsBy(earliest.Start().Add(tolerance)) {
			h.asks, h.steered = earliest.asks, rule
			return h
		}
		break
	}
	return earliest
}

func (h *Hold) startsBy(latest time.Time) bool {
	return !h.Start().IsZero() && !h.Start().After(latest)
}

func withRule(asks []*Ask, rule *locality) []*Ask {
	asks = slices.Clone(asks)
	for i := range asks {
		ask := *asks[i]
		ask.Group, asks[i] = ask.Group.withLocality(rule), &ask
	}
	return asks
}

// steeredLocality returns the rule of a gang's steered hold, or nil.
func (f *Fleet) steeredLocality(asks []*Ask) *locality {
	for _, h := range f.steered {
		if len(asks) > 0 && h.asks[0].Group.Key == asks[0].Group.Key && h.Valid() {
			return h.steered
		}
	}
	return nil
}
