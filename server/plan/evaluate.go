package plan

import (
	"fmt"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/plan/internal/reconcile"
	"github.com/berthd/berth/server/rows"
)

// work is an evaluation in progress, processed one slice at a time.
type work struct {
	spec     *berthv1.Job // nil if the job was deleted
	result   Result
	outcomes map[string]*berthv1.GroupOutcome
	// deployment is the deployment update that is still to be proposed, or nil.
	deployment *berthv1.Deployment
	changes    []*berthv1.AllocChange // still to be proposed
	asks       []*askSet              // still to be placed
	evalID     string                 // recorded on the placements
	trigger    berthv1.Evaluation_Trigger
	evals      []*berthv1.Evaluation // the pending evaluations that this work answers
	silent     bool                  // skip explanations
	handed     []*askSet             // asks for the external scheduler
	now        time.Time             // start of the evaluation
	placed     int
	left       int  // instances that could not be placed
	did        bool // anything was proposed
	spilled    bool // the plan spans several entries
	dropped    bool // abandoned; the job is evaluated again
	// preempting of the left instances will fit once awaited allocations have exited.
	preempting, awaited int
	claims              []string
	open                *entry
}

// drop abandons the remaining work, because its inputs have changed.
func (w *work) drop() { w.changes, w.asks, w.dropped = nil, nil, true }

// evaluate starts an evaluation by reconciling the job against the view.
func (l *Loop) evaluate(j *job, now time.Time) *work {
	spec := l.specOf(j)
	in := input(l.view, l.fleet, j, spec, now)
	in.Node = func(id string) *berthv1.Node { return l.nodes[id] }
	in.Told = func(id string) bool { return l.occupancy.stopping[id] }
	result := Reconcile(in)
	l.stats.looks.Add(1)
	w := &work{
		spec: spec, result: result, outcomes: map[string]*berthv1.GroupOutcome{}, trigger: j.trigger,
		changes: result.Changes, evals: j.evals, now: now,
		asks:       groupAsks(result.Asks, compiler(j, spec)),
		deployment: result.Deployment, left: result.Held,
	}
	for _, g := range result.Groups {
		w.outcomes[g.GetGroup()] = g
	}
	_, retried := l.blocked.jobs[j]
	w.silent = retried && len(j.evals) == 0 && j.trigger == berthv1.Evaluation_capacity_freed && now.Sub(j.explained) < explainEvery
	switch {
	case len(j.evals) > 0:
		w.evalID = j.evals[len(j.evals)-1].GetId()
	case j.blockedEval != nil:
		w.evalID = j.blockedEval.GetId()
	case len(w.changes)+len(w.asks)+w.left > 0:
		w.evalID = l.cfg.NewID()
	}
	j.evals, j.rolling = nil, result.Rolling
	l.blocked.remove(j)
	j.sent, j.overQuota = 0, false
	if !result.Wake.IsZero() {
		l.mark(j, result.Wake, berthv1.Evaluation_timer)
	}
	return w
}

// advance runs one slice of a job's work and returns the number of instances and changes
// processed.
func (l *Loop) advance(j *job, b *batch, slice int) int {
	w := j.work
	if w.deployment != nil {
		b.deployment(j, w.deployment)
		w.deployment = nil
	}
	n := min(len(w.changes), slice)
	for _, c := range w.changes[:n] {
		b.change(j, c)
	}
	w.changes = w.changes[n:]
	for n < slice && len(w.asks) > 0 {
		unit := w.asks[0]
		if unit.resizes && unit.problem == nil && !l.paused {
			n += l.resize(j, b, unit, slice-n)
			if unit.left == 0 {
				w.asks = w.asks[1:]
			}
			continue
		}
		if unit.stopsFirst && unit.problem == nil && !l.paused {
			n += l.stopAhead(j, b, unit)
			w.asks = w.asks[1:]
			continue
		}
		if w.handsOver(unit) {
			continue
		}
		switch {
		case unit.problem != nil:
			l.blockedBy(j, unit, &berthv1.Explanation{Remedies: []string{"fix the job: " + unit.problem.Error()}})
			w.asks = w.asks[1:]
		case l.paused:
			l.blockedBy(j, unit, &berthv1.Explanation{Remedies: []string{"the scheduler is paused: resume it with berth operator scheduler resume"}})
			w.asks = w.asks[1:]
		case w.spec.GetGang():
			n += l.placeGang(j, b, w.asks)
			w.asks = nil
		case unit.group.Gang:
			n += l.placeGang(j, b, w.asks[:1])
			w.asks = w.asks[1:]
		default:
			n += l.placeSome(j, b, unit, slice-n)
			if unit.left == 0 {
				w.asks = w.asks[1:]
			}
		}
	}
	return n
}

// blockedBy blocks asks for a reason that no node change can resolve.
func (l *Loop) blockedBy(j *job, unit *askSet, e *berthv1.Explanation) {
	j.work.unplaced(unit, e)
	l.waits(j, unit, unit.left)
}

func (w *work) unplaced(unit *askSet, e *berthv1.Explanation) {
	w.left += unit.left
	if o := w.outcomes[unit.name()]; o != nil && e != nil {
		o.Explanation = e
	}
}

// blockedReason returns the status reason of a blocked evaluation.
func (w *work) blockedReason() string {
	text := reconcile.Plural(w.left, "instance") + " could not be placed"
	if w.awaited > 0 {
		text += fmt.Sprintf("; %d of them wait for %s to exit", min(w.preempting, w.left), reconcile.Plural(w.awaited, "allocation"))
	}
	return text
}

// placeSome places up to max instances. If one does not fit, the rest are blocked too.
func (l *Loop) placeSome(j *job, b *batch, unit *askSet, max int) int {
	name, perNode := unit.name(), unit.asks[0].Node != ""
	at := l.placePreferred(j, b, unit)
	if o := j.work.outcomes[name]; o != nil {
		o.Placed += uint32(at)
	}
	n := min(unit.left, max)
	if n == 0 {
		return at
	}
	recalled := l.recallFor(j, unit)
	placements, unplaced := l.place(j, unit.ask(n, j.work.silent || recalled != nil))
	for _, p := range placements {
		l.propose(j, b, unit.take(p), p)
	}
	if o := j.work.outcomes[name]; o != nil {
		o.Placed += uint32(len(placements))
	}
	if len(unplaced) == 0 {
		return n
	}
	rest := &askSet{group: unit.group, penalised: unit.penalised, replaces: unit.replaces, moves: unit.moves, overQuota: unplaced[0].OverQuota}
	if perNode { // the other asks are for other nodes, and may still fit
		for _, node := range unplaced[0].Nodes {
			rest.asks = append(rest.asks, unit.take(scheduler.Placement{NodeID: node}))
			rest.left++
		}
	} else {
		rest.asks, rest.left = unit.asks, unit.left
		unit.asks, unit.left = nil, 0
	}
	if recalled == nil {
		recalled = unplaced[0].Explanation
	}
	j.work.unplaced(rest, recalled)
	l.handleUnplaced(j, b, []*askSet{rest}, false)
	return n
}

// placeGang places all of the asks or none.
func (l *Loop) placeGang(j *job, b *batch, gang []*askSet) (n int) {
	asks := make([]*scheduler.Ask, len(gang))
	for i, unit := range gang {
		asks[i] = unit.ask(unit.left, j.work.silent)
		n += unit.left
	}
	placements, unplaced := l.place(j, asks...)
	if len(unplaced) > 0 {
		for _, p := range placements { // placements of the groups that fit
			l.fleet.Undo(gang[p.Ask].group, p)
		}
		for _, u := range unplaced {
			gang[u.Ask].overQuota = u.OverQuota
			j.work.unplaced(gang[u.Ask], u.Explanation)
		}
		for i, unit := range gang {
			if !slices.ContainsFunc(unplaced, func(u scheduler.Unplaced) bool { return u.Ask == i }) {
				j.work.unplaced(unit, partOfGang(unplaced, gang))
			}
		}
		l.handleUnplaced(j, b, gang, true)
		return n
	}
	started := b.begin()
	for _, p := range placements {
		ask := gang[p.Ask].take(p)
		l.propose(j, b, ask, p)
		if o := j.work.outcomes[ask.Group.GetName()]; o != nil {
			o.Placed++
		}
	}
	b.together(started)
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

// place places asks, with access to the capacity that is held for the job.
func (l *Loop) place(j *job, asks ...*scheduler.Ask) (placements []scheduler.Placement, unplaced []scheduler.Unplaced) {
	l.opened(j, func() { placements, unplaced = scheduler.Place(l.fleet, asks) })
	return placements, unplaced
}

// handleUnplaced handles asks that do not fit. It stops the predecessors of replacements if that makes
// space, or else preempts. The asks then wait in the queue.
func (l *Loop) handleUnplaced(j *job, b *batch, rest []*askSet, together bool) {
	stopped := false
	for _, unit := range rest {
		switch {
		case unit.moves && !together:
			l.stopFirst(j, b, unit, true)
		case unit.replaces && (!together || len(rest) == 1):
			stopped = l.stopPredecessors(j, b, unit) || stopped
		}
	}
	ways := map[*askSet]int{}
	if !stopped {
		ways = l.preempt(j, b, rest, together)
	}
	for _, unit := range rest {
		l.waits(j, unit, ways[unit])
	}
	if len(ways) == 0 && !stopped {
		l.enrich(j, rest, together)
	}
}

// propose adds a placement to the batch and returns the new allocation's ID.
func (l *Loop) propose(j *job, b *batch, ask Ask, p scheduler.Placement) rows.ID {
	a := b.place(j, ask, p)
	l.pending[a.id] = a
	j.work.placed++
	if ask.Replaces {
		l.stopReplaced(j, b, ask)
	}
	return a.id
}

// stopPredecessors handles replacements that do not fit next to their predecessors. It stops the
// predecessors whose resources would be enough, and reports whether there are any. Their exits
// trigger the evaluation that places the replacements.
func (l *Loop) stopPredecessors(j *job, b *batch, unit *askSet) bool {
	var held []*berthv1.Alloc
	for _, a := range unit.asks {
		if !a.Replaces {
			continue
		}
		if now := l.view.Alloc(a.Previous.GetId()); now != nil && now.HoldsGrant() && now.Wanted() {
			held = append(held, now)
			l.fleet.ChangeAlloc(now, nil)
		}
	}
	if len(held) == 0 {
		return false
	}
	ask := unit.ask(unit.left, true)
	ask.Leaving = nil // already taken out of the fleet
	placements, _ := scheduler.Place(l.fleet, []*scheduler.Ask{ask})
	for _, p := range placements {
		l.fleet.Undo(unit.group, p)
	}
	for _, a := range held {
		l.fleet.ChangeAlloc(nil, a)
	}
	for _, a := range held[:min(len(held), len(placements))] {
		b.change(j, &berthv1.AllocChange{AllocId: a.GetId(), Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reconcile.UpdatedReason(j.work.spec)})
		if o := j.work.outcomes[a.GetGroup()]; o != nil {
			o.Stopped++
		}
	}
	return len(placements) > 0
}
