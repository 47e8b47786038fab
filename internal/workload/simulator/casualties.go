package simulator

import (
	"cmp"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// maxExplained limits the explanations in one Outcome.
const maxExplained = 16

// outcome completes a recovery. The requests that are still pending become casualties.
func (r *recovery) outcome() *Outcome {
	explained := 0
	for _, w := range r.admit(true) {
		if len(w.rest()) == 0 {
			continue
		}
		if w.Expected && explained < maxExplained && r.explanations > 0 {
			explained++
			r.explanations--
			r.started(w.Request, w.place(r.fleet, true))
		}
		r.giveUp(w)
	}
	slices.SortStableFunc(r.casualties, func(a, b Casualty) int { return cmp.Compare(b.Priority, a.Priority) })
	restarts := slices.DeleteFunc(r.restarts, func(x Restart) bool {
		_, evicted := r.preemptors[x.Alloc.GetId()]
		return evicted
	})
	return &Outcome{Restarts: restarts, Casualties: r.casualties}
}

// giveUp records the remaining instances of a request as casualties.
func (r *recovery) giveUp(w *waiter) {
	if len(w.rest()) == 0 {
		return
	}
	cause, detail := NoCapacity, "no other node has enough free capacity"
	switch asks := w.asks(false); {
	case w.failure.OverQuota:
		cause, detail = OverQuota, "the project's quota is used up"
	case !r.fleet.Admits(asks[0]) || !r.fleet.CanEverFit(asks):
		cause, detail = NoMatch, "no other node meets its requirements"
	}
	if obstacle := mainObstacle(w.failure.Explanation); obstacle != "" {
		detail += " (" + obstacle + ")"
	}
	for _, i := range w.rest() {
		c := Casualty{
			Alloc: cmp.Or(r.origin(i.Previous), i.Next), Cause: cause, Expected: w.Expected, Detail: detail,
			Explanation: w.failure.Explanation, PreemptedBy: r.preemptors[i.Previous.GetId()], Priority: w.Priority,
		}
		if c.PreemptedBy != "" {
			c.Cause, c.Detail = Preempted, "work of higher priority preempts it, and "+detail
		}
		r.casualties = append(r.casualties, c)
	}
}

// mainObstacle returns the check that rejects the most nodes, or "". It ignores the nodes that are
// down or draining, and checks that name other jobs.
func mainObstacle(e *berthv1.Explanation) string {
	for _, f := range e.GetFailed() {
		if f.GetCheck() != "status" && f.GetCheck() != "eligibility" && f.GetDetailMention() == nil {
			return f.GetDetail()
		}
	}
	return ""
}
