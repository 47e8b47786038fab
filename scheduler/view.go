package scheduler

// staticView is what a group's static checks say of each node of a fleet.
type staticView struct {
	checks   *staticChecks
	seen     uint64 // Fleet.changes that are in it
	ok       bitmap
	avoid    bitmap    // taken only where nothing else fits
	avoided  int       // nodes in avoid
	affinity []float32 // nil: no affinities

	// A view with constraints or affinities reads no node: it narrows the common one, of all
	// other checks, by columns. So a job with a new constraint costs nanoseconds a node.
	common                  *staticView
	constraints, affinities []verdicts // in the order of the checks'
}

// bitmap is a set of slots.
type bitmap []uint64

func (b bitmap) has(i int32) bool { return int(i)>>6 < len(b) && b[i>>6]&(1<<(i&63)) != 0 }

func (b *bitmap) set(i int32, on bool) {
	for int(i)>>6 >= len(*b) {
		*b = append(*b, 0)
	}
	word := &(*b)[i>>6]
	*word = *word&^(1<<(i&63)) | uint64(one(on))<<(i&63)
}

// maxViews bounds what is cached; when there are more, all of it is forgotten.
const maxViews = 256

// static gives the cached view of the checks, caught up with the nodes that changed.
func (f *Fleet) static(s *staticChecks) *staticView {
	v := f.views[s.key]
	if v == nil {
		if len(f.views) >= maxViews {
			clear(f.views)
			clear(f.known.table)
		}
		v = f.newView(*s)
		f.views[s.key] = v
	}
	f.refresh(v)
	return v
}

// newView takes a copy of the checks, so that it keeps no group alive.
func (f *Fleet) newView(s staticChecks) *staticView {
	v := &staticView{checks: &s}
	if len(s.constraints)+len(s.affinities) > 0 {
		v.common = f.static(s.common())
	}
	for i := range s.constraints {
		v.constraints = append(v.constraints, verdicts{check: &s.constraints[i], column: f.column(s.constraints[i].attribute)})
	}
	for i := range s.affinities {
		v.affinities = append(v.affinities, verdicts{check: &s.affinities[i].check, column: f.column(s.affinities[i].attribute)})
	}
	return v
}

// refresh takes the nodes in that have changed since.
func (f *Fleet) refresh(v *staticView) {
	switch {
	case v.seen == f.changes:
	case v.common != nil:
		f.narrow(v)
	default:
		f.catchUp(&v.seen, func(slot int32) {
			n := f.nodes[slot].node
			v.ok.set(slot, n != nil && v.checks.ok(n, f.reserved[n.GetId()]))
			if v.avoid.has(slot) {
				v.avoided--
			}
			if v.avoid.set(slot, n != nil && v.checks.avoids(n)); v.avoid.has(slot) {
				v.avoided++
			}
		})
	}
}

// narrow is refresh for a view that has a common one.
func (f *Fleet) narrow(v *staticView) {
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
	last := int32(none) // the word that was made: 64 nodes at a time
	f.catchUp(&v.seen, func(slot int32) {
		if word := slot >> 6; word != last {
			v.ok[word], last = v.common.ok[word], word
			for i := range v.constraints {
				v.ok[word] &= v.constraints[i].metIn(word)
			}
		}
		if v.affinity != nil {
			v.affinity[slot] = v.affinityOf(slot)
		}
	})
}

// affinityOf is from -1 to 1: the share of the weights that a node meets.
func (v *staticView) affinityOf(slot int32) float32 {
	var met, all int32
	for i := range v.affinities {
		weight := v.checks.affinities[i].weight
		if v.affinities[i].metBy(slot) {
			met += weight
		}
		all += max(weight, -weight)
	}
	return float32(met) / float32(max(all, 1))
}

// term is what the affinities say of a node, or its being avoided.
func (v *staticView) term(slot int32) int64 {
	term := int64(0)
	if v.affinity != nil {
		term = fixed(float64(v.affinity[slot]))
	}
	if v.avoid.has(slot) {
		term -= penalty
	}
	return term
}

// graded says that the nodes of the view are not all alike.
func (v *staticView) graded() bool { return v.affinity != nil || v.avoided > 0 }

// catchUp calls fn for every slot that changed after the last call with the same seen:
// for all of them when that was too long ago.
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
