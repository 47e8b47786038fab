package plan

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/drain"
	"github.com/berthd/berth/server/internal/core/plan/internal/gc"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
	"github.com/berthd/berth/server/internal/workload/sidecar"
)

// input returns the reconciler's input for a job.
func input(view *state.View, fleet *scheduler.Fleet, j *job, spec *berthv1.Job, now time.Time) reconcile.Input {
	key := j.key
	return reconcile.Input{
		Job:        spec,
		Deployment: view.DeploymentOf(key.namespace, key.name, spec.GetVersion()),
		Stable:     func() *berthv1.Job { return view.StableBelow(key.namespace, key.name, spec.GetVersion()) },
		Version:    func(v uint64) *berthv1.Job { return view.JobVersion(key.namespace, key.name, v) },
		Allocs:     view.AllocsByJob(key.namespace, key.name),
		Node:       view.Node,
		Feasible: func(g *berthv1.Group) []string {
			if compiled, err := j.compile(spec, g); err == nil {
				return fleet.Feasible(bindForSystemJob(view, compiled, g))
			}
			return nil
		},
		Allows: func(g *berthv1.Group, node string) bool {
			compiled, err := j.compile(spec, g)
			return err == nil && fleet.Allows(compiled, node)
		},
		Fences:      func(a *berthv1.Alloc) bool { return volumerules.Fences(view, a) },
		Occupied:    func(node string) bool { occupied, _ := drain.Occupants(view, node); return occupied },
		Passing:     func(id string) bool { return passing(view, id) },
		Serves:      func(id, service string) bool { return serves(view, id, service) },
		Held:        func(source string) bool { return sidecar.Held(view, source) },
		FitsInPlace: fitsInPlace(fleet, j, spec),
		Now:         now,
		OtherJob:    func(name string) *berthv1.Job { return view.Job(key.namespace, name) },
		OtherAllocs: func(name string) iter.Seq[*berthv1.Alloc] { return view.AllocsByJob(key.namespace, name) },
		Reservation: recurringReservation(view, spec),
	}
}

// round processes ready jobs up to the limits in Tuning, and proposes the result.
func (l *Loop) round(ctx context.Context, now time.Time) {
	b := &batch{occupancy: l.occupancy, newID: l.cfg.NewID, now: now, turn: len(l.awaited) > 0}
	l.recovery.unsent = b
	l.pipeline.dropGangs(ctx, now)
	for done := 0; done < l.cfg.Tuning.Round && l.pipeline.load()+len(b.full) < l.cfg.Tuning.Flying; {
		j := l.next(done)
		if j == nil {
			break
		}
		l.recovery.attribute(suspect{job: j}, func() { done += 1 + l.process(ctx, j, b, now) })
	}
	l.serve(ctx, b, now)
	l.send(ctx, b)
	l.recovery.unsent = nil
	l.stats.ready.Store(int64(l.ready.len() + len(l.unvisited)))
	l.stats.blocked.Store(int64(l.blocked.Len()))
	l.stats.inFlight.Store(int64(l.pipeline.inFlight))
}

// hasWork reports whether another round would make progress.
func (l *Loop) hasWork() bool {
	if l.pipeline.load() >= l.cfg.Tuning.Flying {
		return false
	}
	return l.testsLeft || len(l.ready.fresh) > 0 && l.admitsFresh(0) || (l.ready.len() > 0 || len(l.unvisited) > 0) && l.admitsStarted()
}

// admitsStarted reports whether jobs past their first slice may continue, which requires that a
// whole round fits within Tuning.Aloft.
func (l *Loop) admitsStarted() bool {
	return l.pipeline.placements+l.cfg.Tuning.Round <= l.cfg.Tuning.Aloft
}

// admitsFresh reports whether jobs may run their first slice after done instances in this round.
// First slices are small, so they may exceed Tuning.Aloft by one round.
func (l *Loop) admitsFresh(done int) bool {
	return l.pipeline.placements+done < l.cfg.Tuning.Aloft+l.cfg.Tuning.Round
}

// next returns the job to process after done instances in this round, or nil.
func (l *Loop) next(done int) *job {
	allowStarted := l.admitsStarted()
	if l.admitsFresh(done) {
		if j := l.ready.next(allowStarted); j != nil {
			j.queued = false
			return j
		}
	}
	for allowStarted && len(l.unvisited) > 0 {
		j := l.unvisited[0]
		l.unvisited = l.unvisited[1:]
		if !j.busy() && !j.queued && l.jobs[j.key] == j { // the skipped jobs are deleted or will be evaluated anyway
			return j
		}
	}
	return nil
}

// process runs one slice of a job's evaluation and returns the number of instances processed.
func (l *Loop) process(ctx context.Context, j *job, b *batch, now time.Time) int {
	if j.work == nil {
		if l.jobs[j.key] != j {
			return 0 // deleted in the meantime
		}
		if j.inFlight > 0 || b.has(j) {
			j.requeue = true // its last plan is not in the view yet
			return 0
		}
		if l.skipFailed(ctx, j, b, now) {
			return 0
		}
		j.work = l.evaluate(j, now)
	}
	w := j.work
	n := l.advance(j, b, l.cfg.Tuning.Slice)
	switch {
	case w.dropped:
		j.evals = append(w.evals, j.evals...) // still pending
		j.work, j.requeue = nil, true
		j.ageClaims()
		l.finishEvaluation(j)
		l.repeatIfDue(j, b)
		return n
	case len(w.changes)+len(w.asks) > 0:
		l.push(j) // continue after the other ready jobs
		return n
	}
	if l.settleTimeShares(j, b); w.multiEntry && (j.inFlight > 0 || b.has(j)) {
		return n // resumed when all its entries have completed
	}
	if !l.offers.update(j, b) {
		l.recordResult(j, b, now)
	}
	j.work = nil
	l.finishEvaluation(j)
	l.releaseClaims(j)
	l.updateHead(j, w)
	if j.holdsQuota && (w.unplaced == 0 || w.placed > 0 || len(w.evals) > 0 || j.deferred) {
		j.holdsQuota = false
		l.markQuotaFreed(j.key.namespace) // the jobs behind it may use the rest
	}
	if w.unplaced == 0 {
		j.seq = 0
		j.spec, j.groups = nil, nil // cheap to recompile, and there may be very many jobs
	}
	l.followUp(ctx, j, w.spec, &w.result, now)
	l.repeatIfDue(j, b)
	return n
}

// A job is evaluated again after these delays while its deletion or the admission of its revert is pending.
const purgeRetry, revertPollInterval = 200 * time.Millisecond, 500 * time.Millisecond

// followUp proposes the deletion or the revert that a finished evaluation calls for.
func (l *Loop) followUp(ctx context.Context, j *job, spec *berthv1.Job, result *reconcile.Result, now time.Time) {
	if result.Over && spec.GetPurge() {
		if g, ok := gc.Purge(l.view, j.key.namespace, j.key.name, now); ok {
			l.pipeline.propose(ctx, nil, nil, deletions(g, now)...)
			l.schedule(j, now.Add(purgeRetry), berthv1.Evaluation_timer)
		}
	}
	if result.Revert != nil {
		if e := j.revert.entry(spec, result.Revert, l.cfg.AdmitRevert, l.cfg.NewID, now); e != nil {
			l.pipeline.propose(ctx, j, nil, e)
		} else {
			l.schedule(j, now.Add(revertPollInterval), berthv1.Evaluation_job_changed)
		}
	}
}

// repeatIfDue requeues a job that became due during its evaluation. If the job has entries in
// flight, resume requeues it later.
func (l *Loop) repeatIfDue(j *job, b *batch) {
	if j.requeue && j.inFlight == 0 && !b.has(j) {
		j.requeue = false
		l.push(j)
	}
}

// recordResult records an evaluation's result in the newest pending evaluation, or else in the
// blocked evaluation. If the job has neither, it creates a new evaluation.
func (l *Loop) recordResult(j *job, b *batch, now time.Time) {
	w := j.work
	b.updateJobStatus(j)
	wasBlocked := j.blockedEval
	shouldRecord := len(w.evals) > 0 || w.proposed || (w.unplaced > 0) != (wasBlocked != nil) || w.unplaced > 0 && !w.silent
	if !shouldRecord || w.spec == nil || w.evalID == "" {
		return
	}
	eval := &berthv1.Evaluation{Id: w.evalID, Namespace: j.key.namespace, Job: j.key.name, JobVersion: w.spec.GetVersion(),
		Trigger: w.trigger, Status: berthv1.Evaluation_complete, Groups: w.result.Groups}
	if n := len(w.evals); n > 0 {
		eval.Trigger = w.evals[n-1].GetTrigger()
	}
	if w.unplaced > 0 {
		eval.Status, eval.StatusReason = berthv1.Evaluation_blocked, w.blockedReason()
		if !w.silent {
			j.explained = now
		}
		w.keepExplanations(wasBlocked)
		l.addQueuePosition(j, eval.GetGroups())
		if len(w.evals) == 0 && !w.proposed && sameResult(eval, wasBlocked) {
			return
		}
	}
	fitEvaluation(eval)
	b.addEvaluation(j, eval)
	b.supersede(j, eval)
	j.blockedEval = nil
	if w.unplaced > 0 {
		j.blockedEval = eval
	}
}

// supersede marks the job's other pending or blocked evaluations as superseded by answer.
func (b *batch) supersede(j *job, answer *berthv1.Evaluation) {
	old := j.work.evals
	if j.blockedEval != nil {
		old = append([]*berthv1.Evaluation{j.blockedEval}, old...)
	}
	for _, e := range old {
		if e.GetId() == answer.GetId() {
			continue
		}
		c := proto.Clone(e).(*berthv1.Evaluation)
		c.Status, c.StatusReason = berthv1.Evaluation_superseded, "evaluation "+answer.GetId()+" took over"
		b.addEvaluation(j, c)
	}
}

// keepExplanations reuses the previous explanations for groups that got no new one.
func (w *work) keepExplanations(old *berthv1.Evaluation) {
	for _, g := range old.GetGroups() {
		if o := w.outcomes[g.GetGroup()]; o != nil && o.Explanation == nil && o.GetPlaced() < o.GetWanted() {
			o.Explanation = g.GetExplanation()
		}
	}
}

// sameResult reports whether a adds nothing to the blocked evaluation b.
func sameResult(a, b *berthv1.Evaluation) bool {
	if b == nil || a.GetStatus() != b.GetStatus() || len(a.GetGroups()) != len(b.GetGroups()) {
		return false
	}
	for i, g := range a.GetGroups() {
		previous := b.GetGroups()[i]
		if !sameExplanation(g.GetExplanation(), previous.GetExplanation()) || len(g.GetPreemptions()) != len(previous.GetPreemptions()) {
			return false
		}
	}
	return true
}

// sameExplanation reports whether two explanations are equal apart from the queue position.
func sameExplanation(a, b *berthv1.Explanation) bool {
	if a == nil || b == nil {
		return a == b
	}
	c := proto.Clone(a).(*berthv1.Explanation)
	c.QueuePlace, c.QueueLength = b.GetQueuePlace(), b.GetQueueLength()
	return proto.Equal(c, b)
}

// addQueuePosition adds the job's queue position to its explanations.
func (l *Loop) addQueuePosition(j *job, groups []*berthv1.GroupOutcome) {
	order, rank, length := l.order(), l.rank(j, nil), l.blocked.Len()+1
	if queued := l.blocked.Get(j.key.inQueue()); queued != nil {
		rank, length = l.blocked.Rank(order, queued), length-1
	}
	place := l.blocked.Ahead(order, rank) + 1
	for _, o := range groups {
		if o.GetExplanation() != nil {
			o.Explanation = proto.CloneOf(o.GetExplanation())
			o.Explanation.QueuePlace, o.Explanation.QueueLength = uint32(place), uint32(length)
		}
	}
}

// updateJobStatus adds the job's status if it has changed.
func (b *batch) updateJobStatus(j *job) {
	w := j.work
	stored := j.newest()
	if w.spec == nil || stored == nil || stored.GetVersion() != w.spec.GetVersion() || stored.GetStopped() != w.spec.GetStopped() {
		return
	}
	s := w.result.Status
	if w.placed > 0 {
		s = reconcile.Status{Status: berthv1.Job_running}
	}
	if s.Status == stored.GetStatus() && s.Reason == stored.GetStatusReason() {
		return
	}
	b.addStatus(j, &berthv1.JobStatusChange{Namespace: j.key.namespace, Job: j.key.name, Status: s.Status, Reason: s.Reason, SpecRevision: w.spec.GetSpecRevision()})
}
