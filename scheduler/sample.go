package scheduler

// Sampler yields the slots of the nodes to consider.
type Sampler interface {
	// Start begins the sample for a new instance, on a fleet with the given number of slots.
	Start(slots int)
	// Next returns another slot, or false if none is left.
	Next() (slot int32, more bool)
}

// PlaceSampled is like PlaceInto for one ask, but places each instance on the best of the first
// limit sampled nodes that fit. It models sampling schedulers for berth sim bench; servers never
// use it. It uses no index, returns no explanation, and ignores quotas and Ask.Nodes.
func PlaceSampled(res *Result, f *Fleet, ask *Ask, limit int, from Sampler) {
	res.start(f)
	was := f.scans
	f.scans = true
	defer func() { f.scans = was }()
	for r := f.newFinder(ask, 0); r.placed < ask.Count; {
		slot := r.sample(limit, from)
		if slot == noSlot {
			return
		}
		choice, _ := f.scratch.fit.Fit(f.nodes[slot].usage, r.g.req)
		r.recordPlacement(slot)
		res.add(r, slot, choice)
	}
}

// sample returns the best of the first limit nodes that fit, or noSlot.
func (r *nodeFinder) sample(limit int, from Sampler) int32 {
	best := rank{slot: noSlot}
	from.Start(len(r.f.nodes))
	for fits := 0; fits < limit; {
		slot, more := from.Next()
		if !more {
			break
		}
		if !r.view.ok.Has(slot) || r.isExcluded(slot) || !r.f.fitsOn(r.f.nodes[slot].usage, r.g) {
			continue
		}
		fits++
		if at, ok := r.rank(slot); ok && (best.slot == noSlot || r.f.better(&at, &best)) {
			best = at
		}
	}
	return best.slot
}
