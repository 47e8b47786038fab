package scheduler

import "github.com/berthd/berth/scheduler/internal/slotset"

// staticView holds the result of a group's static checks for every node.
type staticView struct {
	f        *Fleet
	checks   *staticChecks
	seen     uint64 // Fleet.changes when it was last refreshed
	ok       slotset.Bitmap
	avoid    slotset.Bitmap // nodes that are used only as a last resort
	avoided  int            // number of nodes in avoid
	affinity []float32      // nil without affinities

	// common is the shared view of all checks other than constraints and affinities. It is nil
	// unless this view has constraints or affinities. Such a view filters common by attribute
	// columns instead of reading the nodes, so a new constraint costs nanoseconds per node.
	common                  *staticView
	constraints, affinities []checkResults // in the same order as in checks
}

// Has implements index.NodeSet.
func (v *staticView) Has(slot int32) bool { return v.ok.Has(slot) }

// Refresh implements index.NodeSet.
func (v *staticView) Refresh() { v.f.refresh(v) }

// maxViews is the size at which the caches of views, columns and domains are cleared.
const maxViews = 256

// static returns the current view of the checks.
func (f *Fleet) static(s *staticChecks) *staticView {
	v := f.views[s.key]
	if v == nil {
		if len(f.views) >= maxViews {
			clear(f.views)
			clear(f.groupCache.table)
		}
		v = f.newView(*s)
		f.views[s.key] = v
	}
	f.refresh(v)
	return v
}

// newView creates a view. It copies the checks, so that the view does not prevent the group from
// being garbage-collected.
func (f *Fleet) newView(s staticChecks) *staticView {
	v := &staticView{f: f, checks: &s}
	if len(s.constraints)+len(s.affinities) > 0 {
		v.common = f.static(s.common())
	}
	for i := range s.constraints {
		v.constraints = append(v.constraints, checkResults{check: &s.constraints[i], column: f.column(s.constraints[i].Attribute)})
	}
	for i := range s.affinities {
		v.affinities = append(v.affinities, checkResults{check: &s.affinities[i].Check, column: f.column(s.affinities[i].Attribute)})
	}
	return v
}

// refresh applies the node changes since the last call.
func (f *Fleet) refresh(v *staticView) {
	switch {
	case v.seen == f.changes:
	case v.common != nil:
		f.refreshFromCommon(v)
	default:
		f.catchUp(&v.seen, func(slot int32) {
			n := f.nodes[slot].node
			v.ok.Set(slot, n != nil && v.checks.ok(n, f.reserved[n.GetId()]))
			if v.avoid.Has(slot) {
				v.avoided--
			}
			if v.avoid.Set(slot, n != nil && v.checks.avoids(n)); v.avoid.Has(slot) {
				v.avoided++
			}
		})
	}
}

// refreshFromCommon implements refresh for a view whose common field is set.
func (f *Fleet) refreshFromCommon(v *staticView) {
	f.refresh(v.common)
	v.avoid, v.avoided = v.common.avoid, v.common.avoided
	for i := range v.constraints {
		v.constraints[i].refresh(f)
	}
	for i := range v.affinities {
		v.affinities[i].refresh(f)
		v.affinity = resize(v.affinity, len(f.nodes))
	}
	v.ok = resize(v.ok, len(v.common.ok))
	last := int32(noSlot) // index of the 64-node bitmap word that was computed last
	f.catchUp(&v.seen, func(slot int32) {
		if word := slot >> 6; word != last {
			v.ok[word], last = v.common.ok[word], word
			for i := range v.constraints {
				v.ok[word] &= v.constraints[i].passMask(word)
			}
		}
		if v.affinity != nil {
			v.affinity[slot] = v.affinityOf(slot)
		}
	})
}

// affinityOf returns the fraction of the affinity weights that a node meets, from -1 to 1.
func (v *staticView) affinityOf(slot int32) float32 {
	var met, all int32
	for i := range v.affinities {
		weight := v.checks.affinities[i].weight
		if v.affinities[i].passes(slot) {
			met += weight
		}
		all += max(weight, -weight)
	}
	return float32(met) / float32(max(all, 1))
}

// score returns a node's score from affinities and avoidance.
func (v *staticView) score(slot int32) int64 {
	score := int64(0)
	if v.affinity != nil {
		score = toFixedPoint(float64(v.affinity[slot]))
	}
	if v.avoid.Has(slot) {
		score -= lastResortPenalty
	}
	return score
}

// hasScores reports whether the view prefers some nodes.
func (v *staticView) hasScores() bool { return v.affinity != nil || v.avoided > 0 }

// catchUp calls fn for every slot with a static change since *seen, or for all slots if changeLog
// no longer goes back that far. It then updates *seen.
func (f *Fleet) catchUp(seen *uint64, fn func(slot int32)) {
	oldest := f.changes - uint64(len(f.changeLog))
	if *seen < oldest || *seen == 0 {
		for slot := range f.nodes {
			fn(int32(slot))
		}
	} else {
		for _, slot := range f.changeLog[*seen-oldest:] {
			fn(slot)
		}
	}
	*seen = f.changes
}
