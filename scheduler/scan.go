package scheduler

import "github.com/berthd/berth/scheduler/topology"

// The full scan visits every node for every instance. It is the oracle for the index in tests and
// in berth sim bench -verify, and a baseline in that benchmark.

// Scan switches between placing by a full scan and by the index.
func (f *Fleet) Scan(on bool) { f.scans = on }

// Verify sets whether every placement is compared with a full scan. Verified placement is as slow
// as a full scan.
func (f *Fleet) Verify(on bool) { f.verifies = on }

// Mismatches returns the number of verified placements that differed from the full scan.
func (f *Fleet) Mismatches() int { return f.mismatches }

// scan returns the best node that fits, or noSlot.
func (r *nodeFinder) scan() int32 {
	best := rank{slot: noSlot}
	for slot := range int32(len(r.f.nodes)) {
		if !r.view.ok.Has(slot) || r.isExcluded(slot) || r.only != nil && !r.only[slot] {
			continue
		}
		at, ok := r.rank(slot)
		if ok && (best.slot == noSlot || r.f.better(&at, &best)) && r.f.fitsOn(r.f.nodes[slot].usage, r.g) {
			best = at
		}
	}
	return best.slot
}

// expectedSlot returns the result of the full scan if placements are verified.
func (r *nodeFinder) expectedSlot() int32 {
	if !r.f.verifies || r.f.scans {
		return noSlot
	}
	return r.scan()
}

// compare counts a mismatch if a verified placement differs from the expected slot.
func (r *nodeFinder) compare(slot, expected int32) {
	if r.f.verifies && !r.f.scans && slot != expected {
		r.f.mismatches++
	}
}

// verify compares a result with the full scan.
func (r *nodeFinder) verify(slot int32) { r.compare(slot, r.expectedSlot()) }

// fitsOn reports whether an instance of the group fits in a node's free capacity.
func (f *Fleet) fitsOn(u *topology.Usage, g *Group) bool { return f.scratch.fit.Fits(u, g.req) }
