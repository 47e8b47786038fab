package plan

import (
	"fmt"
	"time"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// work is an evaluation in progress, processed one slice at a time.
type work struct {
	spec     *berthv1.Job // nil if the job was deleted
	result   reconcile.Result
	outcomes map[string]*berthv1.GroupOutcome
	// deployment is the deployment update that is still to be proposed, or nil.
	deployment *berthv1.Deployment
	changes    []*berthv1.AllocChange // still to be proposed
	asks       []*askSet              // still to be placed
	evalID     string                 // recorded on the placements
	trigger    berthv1.Evaluation_Trigger
	evals      []*berthv1.Evaluation // the pending evaluations that this work answers
	silent     bool                  // skip explanations
	external   []*askSet             // asks for the external scheduler
	now        time.Time             // start of the evaluation
	placed     int
	unplaced   int  // instances that could not be placed
	proposed   bool // anything was proposed
	multiEntry bool // the plan spans several entries
	dropped    bool // abandoned; the job is evaluated again
	// preempting counts the unplaced instances that will fit once the awaited allocations exit.
	preempting int
	// awaited counts the stopping allocations that these instances wait for.
	awaited int
	open    *entry
	// keptWaiting is set if the job's asks stayed in the queue without an attempt to place them.
	keptWaiting bool
	// rivals compete for the capacity offered to the job.
	rivals queuepolicy.Rivals
	// outOfTurn is set if the job's asks must join the queue before they are placed.
	outOfTurn bool
	// settled is set once settleTimeShares has run.
	settled bool
	// earmarked is set if the asks take capacity that was earmarked for them, ahead of the queue.
	earmarked bool
}

// drop abandons the remaining work, because its inputs have changed.
func (w *work) drop() { w.changes, w.asks, w.dropped = nil, nil, true }

// evaluate starts an evaluation by reconciling the job against the view.
func (l *Loop) evaluate(j *job, now time.Time) *work {
	spec := j.newest()
	in := input(l.view, l.fleet, j, spec, now)
	in.Node = func(id string) *berthv1.Node { return l.nodes[id] }
	in.Told = func(id string) bool { return l.occupancy.stopping[id] }
	in.Requests = func(allocIDs []string, since time.Time) *berthv1.RequestCounts {
		return l.cfg.Telemetry.ServedSince(l.view, allocIDs, since)
	}
	in.RevertRefused = j.revert.refusal(spec)
	l.outages.addSilence(&in)
	result := l.reconcile(in)
	earmarked := l.followEarmarks(j, spec, &result, now)
	l.stats.evaluations.Add(1)
	w := &work{
		spec: spec, result: result, outcomes: map[string]*berthv1.GroupOutcome{}, trigger: j.trigger,
		changes: result.Changes, evals: j.evals, now: now,
		asks:       splitByVolume(l.view, j.key.namespace, groupAsks(l.view, result.Asks, l.relaxLocality(j, now, compiler(j, spec)))),
		deployment: result.Deployment, unplaced: result.Held, earmarked: earmarked,
	}
	for _, g := range result.Groups {
		w.outcomes[g.GetGroup()] = g
	}
	if at := j.refusals.withhold(spec, w.asks, now); !at.IsZero() {
		l.schedule(j, at, j.trigger)
	}
	retried := l.blocked.Get(j.key.inQueue()) != nil
	w.silent = retried && len(j.evals) == 0 && j.trigger == berthv1.Evaluation_capacity_freed && !l.explanations.refresh(j, now)
	switch {
	case len(j.evals) > 0:
		w.evalID = j.evals[len(j.evals)-1].GetId()
	case j.blockedEval != nil:
		w.evalID = j.blockedEval.GetId()
	case len(w.changes)+len(w.asks)+len(result.Reductions)+w.unplaced > 0:
		w.evalID = l.cfg.NewID()
	}
	if w.keptWaiting = !earmarked && l.keepsWaiting(j, w.asks); w.keptWaiting {
		for _, set := range w.asks {
			w.unplaced += set.remaining
		}
		w.asks, w.silent = nil, true
	} else {
		w.outOfTurn = !earmarked && len(j.earmarks) == 0 && l.takesTurn(j, w)
		l.blocked.Remove(j.key.inQueue())
		delete(l.yielded, j)
	}
	if len(j.evals) == 0 && l.ordersByShares() {
		if w.rivals = j.rivals; retried && len(j.claims) == 0 {
			l.addRivalsForHold(j, w)
		}
	}
	j.evals, j.rolling, j.retry, j.rivals, j.wakeOrder = nil, result.Rolling, false, queuepolicy.Rivals{}, 0
	if !result.Wake.IsZero() {
		l.schedule(j, result.Wake, berthv1.Evaluation_timer)
	}
	return w
}

// advance runs one slice of a job's work and returns the number of instances and changes
// processed.
func (l *Loop) advance(j *job, b *batch, slice int) int {
	w := j.work
	n := l.proposeChanges(j, b, slice)
	for !l.deferAsks(j) && n < slice && len(w.asks) > 0 {
		if l.withholdCapped(j) || l.awaitVacancy(j, b) {
			continue
		}
		set := w.asks[0]
		l.bindVolumes(j, w.asks[:1])
		if set.resizes && set.compileErr == nil && !l.paused {
			n += l.resize(j, b, set, slice-n)
			if set.remaining == 0 {
				w.asks = w.asks[1:]
			}
			continue
		}
		if l.withholdUnaddressed(j, slice-n) {
			continue
		}
		if set.stopsFirst && set.compileErr == nil && !l.paused {
			n += l.stopAhead(j, b, set)
			w.asks = w.asks[1:]
			continue
		}
		if w.deferToExternal(set) {
			continue
		}
		switch {
		case set.compileErr != nil:
			l.block(j, set, explainUnplaceable(set.compileErr))
			w.asks = w.asks[1:]
		case l.paused:
			l.block(j, set, &berthv1.Explanation{Remedies: []string{"the scheduler is paused: resume it with berth operator scheduler set -paused=false"}})
			w.asks = w.asks[1:]
		case w.outOfTurn && w.spec.GetGang():
			l.yield(j, w.asks...)
			w.asks = nil
		case w.outOfTurn:
			l.yield(j, set)
			w.asks = w.asks[1:]
		case w.spec.GetGang():
			l.bindVolumes(j, w.asks[1:])
			n += l.placeGang(j, b, w.asks)
			w.asks = nil
		case set.group.Gang:
			n += l.placeGang(j, b, w.asks[:1])
			w.asks = w.asks[1:]
		case w.rivals.Exist() && set.asks[0].Node == "" && !set.replaces:
			if n += l.placeNext(j, b, set, min(l.placementLimit(j, slice-n), l.fairCount(j, set))); set.remaining > 0 {
				l.yield(j, set)
			}
			w.asks = w.asks[1:]
		default:
			if n += l.placeNext(j, b, set, l.placementLimit(j, slice-n)); set.remaining == 0 {
				w.asks = w.asks[1:]
			}
		}
	}
	return n
}

// proposeChanges proposes the work that needs no placement, and returns the number of changes.
func (l *Loop) proposeChanges(j *job, b *batch, slice int) int {
	w := j.work
	if w.deployment != nil {
		b.addDeployment(j, w.deployment)
		w.deployment = nil
	}
	l.keepServing(j)
	for _, a := range w.result.Reductions {
		if a.Halted() {
			l.releaseStopped(j, b, a.GetId())
		} else {
			l.reduce(j, b, a.GetId())
		}
	}
	w.result.Reductions = nil
	n := min(len(w.changes), slice)
	for _, c := range w.changes[:n] {
		b.addChange(j, c)
	}
	w.changes = w.changes[n:]
	return n
}

// block queues asks that cannot be placed for a reason that no node change can resolve.
func (l *Loop) block(j *job, set *askSet, e *berthv1.Explanation) {
	j.work.markUnplaced(set, e)
	l.wait(j, []*askSet{set}, nil)
}

func (w *work) markUnplaced(set *askSet, e *berthv1.Explanation) {
	w.unplaced += set.remaining
	if o := w.outcomes[set.name()]; o != nil && e != nil {
		o.Explanation = e
	}
}

// blockedReason returns the status reason of a blocked evaluation.
func (w *work) blockedReason() string {
	text := reconcile.Plural(w.unplaced, "instance") + " could not be placed"
	if w.awaited > 0 {
		text += fmt.Sprintf("; %d of them wait for %s to exit", min(w.preempting, w.unplaced), reconcile.Plural(w.awaited, "allocation"))
	}
	return text
}
