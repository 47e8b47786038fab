package plan

import (
	"slices"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

const reasonRejoins = "moved to a node of the other side of its time share"

// sharedAsks returns the number of a set's first instances, up to limit, that take turns.
func sharedAsks(g *berthv1.Group, set *askSet, limit int) (n int) {
	for _, ask := range set.asks {
		if !g.SharesTime(ask.Index) || ask.Canary || ask.Incoming || ask.Power.GetOff() {
			break
		}
		if n += min(ask.Count, int(g.DeclaredCount()-ask.Index)); !g.SharesTime(ask.Index + uint32(ask.Count) - 1) {
			break
		}
	}
	if set.unbound != nil {
		limit = 1 // the next instance depends on this one's claims
	}
	return min(n, limit)
}

// place places the first n instances of a set next to the other side.
func (t *timeShare) place(g *berthv1.Group, set *askSet, n int) []scheduler.Placement {
	ask := set.ask(n, true)
	if set.preferred != "" {
		ask.Nodes = []string{set.preferred}
	}
	if len(set.penalised) > 0 { // the other side may be on the node where the instance failed
		if elsewhere, _ := scheduler.Place(t.Fleet, []*scheduler.Ask{{Group: set.group, Count: 1, Excluded: set.penalised, Silent: true}}); len(elsewhere) > 0 {
			t.Fleet.Undo(set.group, elsewhere[0])
			return nil
		}
	}
	replaced := map[string]bool{}
	for _, a := range set.asks[:min(n, len(set.asks))] {
		replaced[a.Previous.GetId()] = a.Replaces
	}
	for _, m := range t.Members {
		m.Leaving = replaced[m.Alloc.GetId()]
	}
	return t.Place(ask, set.asks[0].Group, g.Resting())
}

// placeShared places up to limit instances of a time share next to the other side, and returns the number that it
// has dealt with. If that is 0, the instances are placed like any others.
func (l *Loop) placeShared(j *job, b *batch, set *askSet, limit int) int {
	g := j.work.spec.GroupNamed(set.name())
	n := sharedAsks(g, set, limit)
	if n == 0 {
		return 0
	}
	t := l.timeShare(j, g)
	if g.Resting() && t.awaitsWake() {
		return 0 // the group is still in service
	}
	if !g.Resting() && slices.ContainsFunc(t.Members, func(m *scheduler.Sharer) bool { return m.Resting && m.Fixed }) {
		j.work.markUnplaced(set, nil) // until the other side's placements are committed and can lend
		set.asks, set.remaining = nil, 0
		return n
	}
	var placements []scheduler.Placement
	l.withAccess(l.access(j, []*scheduler.Ask{set.ask(n, true)}, true), func() { placements = t.place(g, set, n) })
	if len(placements) == 0 {
		t.undo()
		return 0
	}
	l.proposeLoans(j, b, t)
	for _, p := range placements {
		l.propose(j, b, set.take(p), p)
	}
	if o := j.work.outcomes[g.GetName()]; o != nil {
		o.Placed += uint32(len(placements))
	}
	return len(placements)
}

// placeShared is like Loop.placeShared.
func (d *dryRun) placeShared(view *state.View, set *askSet) {
	g, o := d.spec.GroupNamed(set.name()), d.outcomes[set.name()]
	n := sharedAsks(g, set, set.remaining)
	if n == 0 || set.compileErr != nil {
		return
	}
	t := timeShareOf(view, d.fleet, d.spec.GetNamespace(), g.GetTimeShare(), d.occupancy.resizing, nil)
	for _, p := range t.place(g, set, n) {
		if o.Placed++; set.take(p).Replaces {
			o.Stopped++
		}
	}
	for m := range t.before {
		d.occupancy.resizing[m.Alloc.GetId()] = &resize{to: m.Alloc.GetAssignment()}
	}
}

// sharing returns how the instances of a simulated request take turns, or nil if they do not.
func (r *restarter) sharing(spec *berthv1.Job, set *askSet) *simulator.Sharing {
	g := spec.GroupNamed(set.name())
	n := sharedAsks(g, set, set.remaining)
	if n == 0 {
		return nil
	}
	return &simulator.Sharing{Group: g, Count: n, Members: func() (members []*scheduler.Sharer) {
		for _, name := range g.GetTimeShare().GetJobs() {
			job := r.state.Job(spec.GetNamespace(), name)
			for _, a := range sortedAllocs(r.state.instances(job)) {
				if m := sharerOf(r.state.View, job, g.GetTimeShare(), a); m != nil {
					members = append(members, m)
				}
			}
		}
		return members
	}}
}

// rejoin stops one resting instance of a job that has its node to itself, if its successor fits next to the active
// side. That restores the sharing after a rollout, a drain or a failure has separated the sides.
func (l *Loop) rejoin(j *job, b *batch, t *timeShare) {
	spec, shared := j.work.spec, map[string]bool{}
	if l.paused || IsExternal(spec) { // the loop would not place the successor
		return
	}
	for _, m := range t.Members {
		if m.Alloc.GetStatus() != berthv1.Alloc_running || m.Alloc.GetStandby() != m.Resting {
			return
		}
		shared[m.Alloc.GetNodeId()] = shared[m.Alloc.GetNodeId()] || !m.Resting
	}
	tried := map[string]bool{}
	for _, m := range t.Members {
		a, g := m.Alloc, spec.GroupNamed(m.Alloc.GetGroup())
		if shared[a.GetNodeId()] || a.GetJob() != j.key.name || tried[a.GetGroup()] || a.GetJobVersion() != spec.GetVersion() ||
			len(g.GetVolumes()) > 0 || spec.KeepsDisks(g.GetName()) {
			continue
		}
		tried[a.GetGroup()] = true
		compiled, err := j.compile(spec, g)
		if err != nil {
			continue
		}
		if t.CanMove(m, compiled) {
			b.addChange(j, &berthv1.AllocChange{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reasonRejoins})
			return
		}
	}
}
