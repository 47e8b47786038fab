package scheduler

import (
	"slices"
	"time"

	"github.com/berthd/berth/scheduler/internal/index"
	"github.com/berthd/berth/scheduler/internal/subtree"
)

// In a busy cluster, the first nodes to become free are scattered. A gang with a time limit and no locality of its own
// therefore waits for one domain, if time limits will free one soon enough. The scheduler has no timers, so the
// caller ends that wait: after LocalityWait, it places the Relaxed group.

// The wait and its horizon are capped, because a limit of days is often only a pool's default.
const (
	maxPatience = 2 * time.Hour
	maxHorizon  = 6 * time.Hour
)

// patienceOf returns how long a gang without a requirement may wait for one domain.
func patienceOf(g *Group) time.Duration {
	if !g.Gang || g.locality != nil {
		return 0
	}
	return min(g.job.GetMaxRunTime().AsDuration(), maxPatience)
}

// horizonOf returns how soon time limits must free a domain for a gang to wait for it. Later jobs can take the nodes that
// the gang passes up. The head of the queue then depends on its hold on that domain, so this bounds its delay.
func horizonOf(g *Group) time.Duration { return min(2*g.job.GetMaxRunTime().AsDuration(), maxHorizon) }

// SetHolders lets gangs without a requirement wait for one domain. holdersOn returns a node's allocations, and now
// the time to compare their deadlines with. The caller must relax a gang after its LocalityWait.
func (f *Fleet) SetHolders(holdersOn func(nodeID string) []Holder, now func() time.Time) {
	f.holdersOn, f.now = holdersOn, now
}

// LocalityWait returns how long a job waits for the group's locality before it uses Relaxed, or 0 if it never does.
func (g *Group) LocalityWait() time.Duration {
	if g.locality == nil {
		return g.patience
	}
	return g.locality.wait
}

// MayRelax reports whether the group's LocalityWait applies. It does not if the gang has no requirement, and the fleet
// has no domains to choose from.
func (f *Fleet) MayRelax(g *Group) bool {
	several := func(attribute string) bool { return f.column(attribute).inUse > 1 }
	return g.LocalityWait() > 0 && (g.locality != nil || slices.ContainsFunc(levelAttributes[:], several))
}

func withRule(asks []*Ask, rule *locality) []*Ask {
	asks = slices.Clone(asks)
	for i := range asks {
		ask := *asks[i]
		ask.Group, asks[i] = ask.Group.withLocality(rule), &ask
	}
	return asks
}

// isPatient reports whether a gang may wait for one domain. It does not if some of its members run already, or if it has
// preempted for its place.
func (f *Fleet) isPatient(asks []*Ask) bool {
	if len(asks) == 0 || f.holdersOn == nil {
		return false
	}
	g := asks[0].Group
	running := slices.ContainsFunc(asks, func(a *Ask) bool { return !f.groups[a.Group.Key].empty() })
	return g.patience > 0 && f.MayRelax(g) && !running && f.prefersLocality(asks) &&
		!slices.ContainsFunc(f.claims, func(h *Hold) bool { return h.asks[0].Group.Key == g.Key })
}

// lacksOnlyCloseness reports whether a patient gang fits now, or will wait for one domain although it fits once the
// stopping allocations have exited. A claim on their nodes would end that wait.
func (t *Trial) lacksOnlyCloseness(asks []*Ask) bool {
	if t.f.fitsSomewhere(asks) {
		return true
	}
	defer t.undoTo(len(t.steps))
	s := gangSearch{t: t}
	return len(s.removeStopping(asks)) > 0 && t.f.fitsSomewhere(asks) && t.f.awaitedLocality(asks, nil) != nil
}

// keepIfClose returns a patient gang's placements, or reverts them if it waits for closer ones.
func (f *Fleet) keepIfClose(asks []*Ask, placed []Placement) ([]Placement, []Unplaced) {
	rule := f.awaitedLocality(asks, placed)
	if rule == nil {
		return placed, nil
	}
	f.undoAll(asks, placed)
	return nil, f.explainLocality(asks, rule, placed)
}

// awaitedLocality returns the rule that a patient gang waits for, or nil. It has the lowest level at which time limits
// will free a domain. The result is nil if offered, a placement that may be empty, is that close already.
func (f *Fleet) awaitedLocality(asks []*Ask, offered []Placement) *locality {
	usesGPUs := slices.ContainsFunc(asks, func(a *Ask) bool { return a.Group.shape.Floor[index.GPUs] > 0 })
	for level, attribute := range levelAttributes {
		col := f.column(attribute)
		if f.inOneDomain(col, offered) {
			break
		}
		rule := &locality{Rule: subtree.Rule{Level: level, MaxDomains: 1}, preferred: true}
		if col.inUse > 0 && (level >= switchLevel || usesGPUs) && f.fitsAfterLimits(withRule(asks, rule)) {
			return rule
		}
	}
	return nil
}

func (f *Fleet) inOneDomain(col *column, placed []Placement) bool {
	domainOf := func(p Placement) int32 { return col.ofSlot[f.slots[p.NodeID]] }
	return len(placed) > 0 && !slices.ContainsFunc(placed, func(p Placement) bool { return domainOf(p) == 0 || domainOf(p) != domainOf(placed[0]) })
}

// fitsAfterLimits reports whether a gang that requires one domain fits once the allocations whose time limits are within its
// horizon have exited. It uses the empty copy, because the fleet may be in a trial.
func (f *Fleet) fitsAfterLimits(asks []*Ask) bool {
	empty, horizon := f.emptyCopy(), f.now().Add(horizonOf(asks[0].Group))
	return empty.fitsSomewhere(asks) && slices.ContainsFunc(empty.domainCombinations(asks), func(confined []*Ask) bool {
		var slots []int32
		for _, ask := range confined {
			slots = append(slots, ask.within...)
		}
		slices.Sort(slots)
		for _, slot := range slices.Compact(slots) {
			for _, h := range f.holdersOn(empty.nodes[slot].node.GetId()) {
				if (h.Deadline.IsZero() || h.Deadline.After(horizon)) && !h.Ending {
					empty.ChangeAlloc(nil, h.Alloc)
					defer empty.ChangeAlloc(h.Alloc, nil)
				}
			}
		}
		return empty.fitsAll(confined)
	})
}
