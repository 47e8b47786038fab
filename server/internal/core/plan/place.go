package plan

import (
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/rows"
)

// placeNext places up to limit instances, next to the other side if they take part in a time share.
func (l *Loop) placeNext(j *job, b *batch, set *askSet, limit int) int {
	if n := l.placeShared(j, b, set, limit); n > 0 {
		return n
	}
	return l.placeSome(j, b, set, limit)
}

// placeSome places up to limit instances. If one does not fit, the rest are blocked too.
func (l *Loop) placeSome(j *job, b *batch, set *askSet, limit int) int {
	name, byNode := set.name(), set.asks[0].Node != ""
	switch hold, blocks := l.heldQuota(j, []*askSet{set}); {
	case blocks:
		rest := *set
		set.asks, set.remaining = nil, 0
		l.waitForQuota(j, []*askSet{&rest}, hold)
		return 1
	case hold.isHead():
		limit = 1 // check each instance against the quota held for the job at the head of the queue
	}
	if set.unbound != nil {
		limit = 1 // the next instance depends on this one's claims
	}
	onPreferred := l.placePreferred(j, b, set)
	if o := j.work.outcomes[name]; o != nil {
		o.Placed += uint32(onPreferred)
	}
	n := min(set.remaining, limit)
	if n == 0 {
		return onPreferred
	}
	explanation := l.cachedExplanationFor(j, set)
	placements, unplaced := l.place(j, false, set.ask(n, j.work.silent || explanation != nil))
	for _, p := range placements {
		l.propose(j, b, set.take(p), p)
	}
	if o := j.work.outcomes[name]; o != nil {
		o.Placed += uint32(len(placements))
	}
	if len(unplaced) == 0 {
		return n
	}
	rest := &askSet{group: set.group, penalised: set.penalised, replaces: set.replaces, moves: set.moves, provisional: set.provisional, overQuota: unplaced[0].OverQuota}
	if byNode { // the other asks are for other nodes, and may still fit
		for _, node := range unplaced[0].Nodes {
			rest.asks = append(rest.asks, set.take(scheduler.Placement{NodeID: node}))
			rest.remaining++
		}
	} else {
		rest.asks, rest.remaining = set.asks, set.remaining
		set.asks, set.remaining = nil, 0
	}
	if explanation == nil {
		explanation = unplaced[0].Explanation
	}
	j.work.markUnplaced(rest, explanation)
	l.handleUnplaced(j, b, []*askSet{rest}, false)
	return n
}

// placeGang places all of the asks or none.
func (l *Loop) placeGang(j *job, b *batch, gang []*askSet) (n int) {
	for _, set := range gang {
		n += set.remaining
	}
	if hold, blocks := l.heldQuota(j, gang); blocks {
		l.waitForQuota(j, gang, hold)
		return n
	}
	asks := asksOf(gang, j.work.silent)
	placements, unplaced := l.place(j, true, asks...)
	if len(unplaced) > 0 {
		for _, u := range unplaced {
			gang[u.Ask].overQuota = u.OverQuota
			j.work.markUnplaced(gang[u.Ask], u.Explanation)
		}
		for i, set := range gang {
			if !slices.ContainsFunc(unplaced, func(u scheduler.Unplaced) bool { return u.Ask == i }) {
				j.work.markUnplaced(set, partOfGang(unplaced, gang))
			}
		}
		l.handleUnplaced(j, b, gang, true)
		return n
	}
	attempt := gang[0].asks[0].Attempt
	if attempt > 0 {
		l.fleet.SortByTopology(asks, placements)
	}
	if attempt > 1 && j.work.spec.RestartsTogether(gang[0].asks[0].Group) {
		l.stats.gangRestarts.Add(1)
	}
	started := b.beginAtomic()
	for _, p := range placements {
		ask := gang[p.Ask].take(p)
		l.propose(j, b, ask, p)
		if o := j.work.outcomes[ask.Group.GetName()]; o != nil {
			o.Placed++
		}
	}
	b.endAtomic(started)
	return n
}

// partOfGang explains a group that fits but waits for the rest of its gang.
func partOfGang(unplaced []scheduler.Unplaced, gang []*askSet) *berthv1.Explanation {
	var others []string
	for _, u := range unplaced {
		others = append(others, gang[u.Ask].name())
	}
	return &berthv1.Explanation{Remedies: []string{"the group fits, but waits for the rest of its gang: " + strings.Join(others, ", ")}}
}

// waitForQuota queues asks behind the job for which their namespace's free quota is held.
func (l *Loop) waitForQuota(j *job, sets []*askSet, hold quotaHold) {
	_, need := minimalAsks(sets)
	for _, set := range sets {
		set.overQuota = true
		j.work.markUnplaced(set, hold.explanation(j.work.spec, l.fleet.Quotas(), &need))
	}
	l.wait(j, sets, nil)
}

// place places asks in free capacity, or in held capacity that the job may use. If that would
// overtake a waiting job, it first holds capacity for the waiting job.
func (l *Loop) place(j *job, gang bool, asks ...*scheduler.Ask) (placements []scheduler.Placement, unplaced []scheduler.Unplaced) {
	access := l.access(j, asks, true)
	try := func() { placements, unplaced = placeOn(l.fleet, asks, gang) }
	if j.work != nil && j.work.earmarked {
		l.withoutHead(try)
		for _, p := range placements {
			l.head.noteTaken(p.NodeID)
		}
		return placements, unplaced
	}
	overtakes := l.blocked.Len() > 0 && l.overtaken(&access.rank, time.Now()) != nil
	if l.withAccess(access, try); overtakes && len(placements) > 0 {
		l.undo(asks, placements)
		l.protectQueue(&access.rank, time.Now())
		access = l.access(j, asks, true)
		l.withAccess(access, try)
	}
	for _, p := range placements {
		l.noteOvertaking(access, p.NodeID)
	}
	return placements, unplaced
}

// undo removes placements that were not proposed from the fleet.
func (l *Loop) undo(asks []*scheduler.Ask, placements []scheduler.Placement) {
	for _, p := range placements {
		l.fleet.Undo(asks[p.Ask].Group, p)
	}
}

// placeOn places asks on a fleet: all or none of a gang, and otherwise as many as fit.
func placeOn(f *scheduler.Fleet, asks []*scheduler.Ask, gang bool) ([]scheduler.Placement, []scheduler.Unplaced) {
	if gang {
		return scheduler.PlaceGang(f, asks)
	}
	return scheduler.Place(f, asks)
}

// handleUnplaced handles asks that do not fit. It stops the predecessors of replacements if that
// frees enough capacity, and otherwise preempts. The asks then wait in the queue.
func (l *Loop) handleUnplaced(j *job, b *batch, rest []*askSet, gang bool) {
	stopped := gang && l.stopPredecessors(j, b, rest...)
	for _, set := range rest {
		switch {
		case gang:
		case set.replaces && set.asks[0].Standby:
			b.stopStandby(j, set)
		case set.moves:
			l.stopFirst(j, b, set, true)
		case set.replaces:
			stopped = l.stopPredecessors(j, b, set) || stopped
		}
	}
	served := l.preempt(j, b, rest, gang, !stopped && !rest[0].provisional)
	if l.wait(j, rest, served); len(served) == 0 && !stopped {
		l.completeExplanation(j, rest, gang)
	}
}

// propose adds a placement to the batch and returns the new allocation's ID.
func (l *Loop) propose(j *job, b *batch, ask reconcile.Ask, p scheduler.Placement) rows.ID {
	if hasAttachments(ask.Group) && p.Assignment.GetAttachments() == nil {
		p.Assignment, _ = l.grantAddresses(p.Assignment, addressRequest(j.work.spec, &ask)) // a trial has succeeded
	}
	l.releaseEarmark(j.earmarkOf(&ask))
	a := b.place(j, ask, p)
	a.evaluation = l.stats.evaluations.Load()
	a.entry.holdAddresses(j.key.namespace, p.Assignment)
	l.pending[a.id] = a
	l.quotas.users.Grant(j.key.inQueue(), j.user, a.assignment)
	l.chargeUser(j, a.assignment)
	j.work.placed++
	l.head.noteUsage()
	if ask.Replaces {
		b.stopReplaced(j, ask)
	}
	return a.id
}
