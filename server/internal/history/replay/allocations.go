package replay

import (
	"maps"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// amount is a quantity of the resources that a replay reports.
type amount struct{ cpuMilli, memoryMiB, gpuMilli uint64 }

// minus clamps each quantity to zero.
func (a amount) minus(b amount) amount {
	return amount{a.cpuMilli - min(a.cpuMilli, b.cpuMilli), a.memoryMiB - min(a.memoryMiB, b.memoryMiB), a.gpuMilli - min(a.gpuMilli, b.gpuMilli)}
}

// holding is an amount that a project held on a node in a period.
type holding struct {
	amount
	project    project
	node       uint64
	start, end int64
}

// allocation is a recorded one.
type allocation struct {
	holding
	// unit is nil once the unit has continued in another allocation.
	unit  *unit
	group string
	local bool
}

// grant starts one of the allocations of a message.
func (w *workload) grant(g *berthv1.SchedulingTrace_Grants, i int, start int64) {
	r := w.runs[jobKey{g.GetNamespace(), g.GetJob()}]
	switch {
	case r == nil: // the record of its job is in a gap, and the next baseline has both
		return
	case r.spec.GroupNamed(g.GetGroup()).GetBestEffort():
		if w.now >= w.since {
			w.bestEffort++
		}
		return
	}
	key, size := slotOf(r.spec, g.GetGroup(), g.GetIndexes()[i], g.GetNodes()[i]), amount{g.GetCpuMilli(), g.GetMemoryMib(), g.GetGpuMilli()}
	if size == (amount{}) { // a stopped VM. The trace does not show when it is told to start.
		if u := r.slots[key]; u.waits() {
			u.end, u.dropped = w.now, len(u.attempts) == 0
		} else if u != nil && u.running == 0 {
			u.finished = true
		}
		return
	}
	u := w.unitFor(r, key, start)
	if u.running == 0 {
		u.submit, u.spec, u.attempts = min(u.submit, start), r.spec, append(u.attempts, attempt{start: start, end: never})
	}
	a := &allocation{holding: holding{size, r.project, g.GetNodes()[i], start, never}, unit: u, group: g.GetGroup(), local: g.GetLocalData()}
	u.allocs, w.held, w.live[g.GetAllocs()[i]] = append(u.allocs, a), append(w.held, a), a
	if u.running++; !a.local && a.node != unknownNode && r.spec.ReplacedAtOnce(r.spec.GroupNamed(a.group)) {
		w.replaceable[a.node] = append(w.replaceable[a.node], a)
	}
}

// unitFor returns the unit that a new allocation belongs to.
func (w *workload) unitFor(r *run, key slot, start int64) *unit {
	u, g := r.slots[key], r.spec.GroupNamed(key.group)
	switch {
	case u == nil || u.dropped:
	case u.waits() || u.running > 0 && r.spec.IsGang(g):
		return u
	case u.running > 0 && !endless(r.spec): // a victim is replaced before it has exited
		u.allocs[len(u.allocs)-1].unit, u.running = nil, 0
		last := &u.attempts[len(u.attempts)-1]
		last.end, last.interrupted = start, true
		return u
	case u.running > 0: // a replacement that addReplacements has missed, as in a baseline
		if down, ok := w.outages.downSince(u.allocs[len(u.allocs)-1].node); ok {
			next := w.addUnit(r, key, min(max(down, u.submit), start))
			next.replaces = u
			return next
		}
	case !u.finished || !endless(r.spec): // a replacement, or the retry of a failed batch job
		ready := u.end
		if u.finished {
			ready += int64(g.GetReschedule().GetDelay().AsDuration())
		}
		next := w.addUnit(r, key, min(ready, start))
		next.queued = true
		return next
	}
	return w.addUnit(r, key, start)
}

// release ends an allocation, if it is known.
func (w *workload) release(hash uint64, cause berthv1.SchedulingTrace_Releases_Cause) {
	a := w.live[hash]
	if a == nil {
		return
	}
	if delete(w.live, hash); cause == berthv1.SchedulingTrace_Releases_exited {
		w.lastExit[a.node] = w.now
	}
	if a.end = w.now; a.unit == nil {
		return
	}
	u, r := a.unit, a.unit.run
	last := &u.attempts[len(u.attempts)-1]
	interrupted := cause == berthv1.SchedulingTrace_Releases_preempted || cause == berthv1.SchedulingTrace_Releases_displaced
	last.interrupted = last.interrupted || interrupted
	if u.running--; u.running > 0 {
		return
	}
	last.end = w.now
	switch {
	case r.slots[u.slot] != u: // it has been replaced, or its run is over
	case perNode(r.spec) || u.index >= wanted(r.spec, r.spec.GroupNamed(u.group)):
		delete(r.slots, u.slot)
	case cause == berthv1.SchedulingTrace_Releases_stopped && u.replaces != nil && u.replaces.running > 0: // the original's node has returned
		r.slots[u.slot] = u.replaces
	case last.interrupted:
		return // it waits again
	}
	// A batch job that is stopped has shown how long it was needed. A service that is stopped may be waiting for its replacement.
	u.end, u.finished = w.now, !last.interrupted && (!endless(r.spec) || cause != berthv1.SchedulingTrace_Releases_stopped)
}

// applyBaseline reconciles the workload with a complete state. They differ at first, and after a gap.
func (w *workload) applyBaseline(t int64, all *berthv1.SchedulingTrace) {
	previous := w.now
	w.advance(t)
	w.applySettings(differences(w.settings.View(), all.GetPut()))
	jobs := slices.Clone(all.GetJobs())
	slices.SortStableFunc(jobs, func(a, b *berthv1.SchedulingTrace_Submission) int { // dependencies come first
		return a.GetJob().GetSubmitTime().AsTime().Compare(b.GetJob().GetSubmitTime().AsTime())
	})
	present := map[jobKey]bool{}
	for _, s := range jobs {
		present[jobKey{s.GetJob().GetNamespace(), s.GetJob().GetName()}] = true
		w.applyJob(s, min(max(s.GetJob().GetSubmitTime().AsTime().UnixNano(), previous), w.now))
	}
	w.reconcileAllocations(all.GetGrants(), previous)
	for key, r := range w.runs {
		if !present[key] {
			w.endRun(r, false)
			delete(w.runs, key)
		}
	}
}

// reconcileAllocations makes the live allocations those of a baseline. previous is the time of the record before it.
func (w *workload) reconcileAllocations(grants []*berthv1.SchedulingTrace_Grants, previous int64) {
	present, unnamed := map[uint64]bool{}, map[*run]map[string][]uint64{}
	for _, g := range grants {
		for _, hash := range g.GetAllocs() {
			present[hash] = true
		}
	}
	for _, hash := range slices.Sorted(maps.Keys(w.live)) {
		switch a := w.live[hash]; {
		case present[hash]:
		case a.node != unknownNode || a.unit == nil:
			w.release(hash, berthv1.SchedulingTrace_Releases_exited)
		case unnamed[a.unit.run] == nil:
			unnamed[a.unit.run] = map[string][]uint64{a.group: {hash}}
		default:
			unnamed[a.unit.run][a.group] = append(unnamed[a.unit.run][a.group], hash)
		}
	}
	for _, g := range grants {
		r := w.runs[jobKey{g.GetNamespace(), g.GetJob()}]
		for i, hash := range g.GetAllocs() {
			switch older := unnamed[r][g.GetGroup()]; {
			case w.live[hash] != nil:
			case len(older) > 0: // it continues an allocation that was derived from older records
				w.live[hash], unnamed[r][g.GetGroup()] = w.live[older[0]], older[1:]
				w.live[hash].node = g.GetNodes()[i]
				delete(w.live, older[0])
			default:
				w.grant(g, i, min(max(g.GetTime(), previous), w.now))
			}
		}
	}
	for hash := range w.live {
		if !present[hash] {
			w.release(hash, berthv1.SchedulingTrace_Releases_exited)
		}
	}
	for _, g := range grants {
		w.dropCompleted(g)
	}
}

// dropCompleted drops the waiting units that a baseline shows to have run.
func (w *workload) dropCompleted(g *berthv1.SchedulingTrace_Grants) {
	r := w.runs[jobKey{g.GetNamespace(), g.GetJob()}]
	if r == nil || !g.GetCompleted() {
		return
	}
	for _, index := range g.GetIndexes() {
		if u := r.slots[slotOf(r.spec, g.GetGroup(), index, unknownNode)]; u.waits() && len(u.attempts) == 0 {
			u.end, u.dropped = w.now, true
		}
	}
}
