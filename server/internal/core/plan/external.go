package plan

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
)

// A job that names an external scheduler is reconciled like any other, but its asks are offered to
// that scheduler (External) instead of being placed. The loop validates, grants and commits the
// scheduler's plans (Submit). Only the loop modifies the fleet, so placements cannot race.

// External receives the work for external schedulers. The loop's goroutine calls its methods, so
// they must not block on the loop. The methods may retain their arguments.
type External interface {
	// Offer announces a job's unplaced instances, replacing any earlier offer for the job.
	Offer(o Offer)
	// Withdraw cancels a job's offer.
	Withdraw(namespace, job, reason string)
	// Stirred signals that capacity may have been freed.
	Stirred()
	// Reset withdraws all offers before every job is evaluated again.
	Reset()
}

// Offer lists a job's unplaced instances for an external scheduler.
type Offer struct {
	Scheduler  string
	Evaluation *berthv1.ClaimedEvaluation // the fields that describe the claim are unset
	// Left counts all unplaced instances, including those that Evaluation omits.
	Left int
}

// BuiltIn is the name of the built-in scheduler. An empty name also selects it.
const BuiltIn = "berth"

// IsExternal reports whether an external scheduler places the job.
func IsExternal(job *berthv1.Job) bool {
	return job.GetScheduler() != "" && job.GetScheduler() != BuiltIn
}

// maxWanted bounds the entries of an offer.
const maxWanted = 4096

// jobOffer is the loop's record of an offer.
type jobOffer struct {
	evalID  string
	spec    *berthv1.Job
	asks    []*askSet
	groups  []*berthv1.GroupOutcome
	trigger berthv1.Evaluation_Trigger
}

// remaining counts the instances that are still to be placed.
func (o *jobOffer) remaining() (n int) {
	for _, set := range o.asks {
		n += set.remaining
	}
	return n
}

// find returns the ask set that contains an instance, and the index of its ask. The ask of a
// system job must match the node.
func (o *jobOffer) find(p *berthv1.PlannedInstance) (*askSet, int) {
	for _, set := range o.asks {
		if set.remaining == 0 || set.name() != p.GetGroup() {
			continue
		}
		for i, a := range set.asks {
			contains := p.GetIndex() >= a.Index && int64(p.GetIndex()) < int64(a.Index)+int64(a.Count)
			if contains && (a.Node == "" || a.Node == p.GetNodeId()) {
				return set, i
			}
		}
	}
	return nil, 0
}

// pull removes one instance from the asks and returns its ask.
func (s *askSet) pull(at int, index uint32) reconcile.Ask {
	a := s.asks[at]
	one := a
	one.Index, one.Count = index, 1
	s.remaining--
	rest := s.asks[:at:at]
	if before := a; index > a.Index {
		before.Count = int(index - a.Index)
		rest = append(rest, before)
	}
	if after := a; int64(index)+1 < int64(a.Index)+int64(a.Count) {
		after.Index, after.Count = index+1, int(int64(a.Index)+int64(a.Count)-int64(index)-1)
		rest = append(rest, after)
	}
	s.asks = append(rest, s.asks[at+1:]...)
	return one
}

// wanted returns the unplaced instances in their API form, and whether the list is truncated.
func (o *jobOffer) wanted() (out []*berthv1.WantedInstances, more bool) {
	for _, set := range o.asks {
		for _, a := range set.asks {
			if len(out) == maxWanted {
				return out, true
			}
			w := &berthv1.WantedInstances{Group: a.Group.GetName(), Index: a.Index, Count: uint32(a.Count), NodeId: a.Node,
				PreviousAlloc: a.Previous.GetId(), PreviousNodeId: a.Previous.GetNodeId(), PenalisedNodeId: a.Penalised}
			switch {
			case a.Replaces:
				w.Reason = berthv1.WantedInstances_update
			case a.Previous != nil:
				w.Reason = berthv1.WantedInstances_replacement
			case a.Node != "":
				w.Reason = berthv1.WantedInstances_node
			}
			out = append(out, w)
		}
	}
	return out, false
}

// offers keeps the external schedulers informed.
type offers struct {
	external External
	freed    bool // capacity may have been freed since the last call of Stirred
}

// update offers a job's asks to its external scheduler and reports whether there are any.
// If so, the job's evaluation stays pending until they are placed.
func (x *offers) update(j *job, b *batch) bool {
	w := j.work
	if j.offer != nil && (len(w.external) == 0 || j.offer.evalID != w.evalID) {
		reason := "the job has no instances to place"
		if len(w.external) > 0 {
			reason = "evaluation " + w.evalID + " took over"
		}
		x.withdraw(j, reason)
	}
	if len(w.external) == 0 {
		return false
	}
	b.updateJobStatus(j)
	switch n := len(w.evals); {
	case n > 0: // the newest evaluation stays pending
		j.evals = append(slices.Clone(w.evals[n-1:]), j.evals...)
		b.supersede(j, w.evals[n-1])
		j.blockedEval = nil
	case j.blockedEval == nil:
		b.addEvaluation(j, &berthv1.Evaluation{Id: w.evalID, Namespace: j.key.namespace, Job: j.key.name,
			JobVersion: w.spec.GetVersion(), Trigger: w.trigger})
	}
	j.offer = &jobOffer{evalID: w.evalID, spec: w.spec, asks: w.external, groups: w.result.Groups, trigger: w.trigger}
	x.publish(j)
	return true
}

// publish announces the remainder of a job's offer.
func (x *offers) publish(j *job) {
	o := j.offer
	e := &berthv1.ClaimedEvaluation{EvaluationId: o.evalID, Job: o.spec, Revision: j.view().Revision()}
	e.Wanted, e.More = o.wanted()
	for _, g := range o.groups {
		e.Groups = append(e.Groups, proto.CloneOf(g))
	}
	x.external.Offer(Offer{Scheduler: o.spec.GetScheduler(), Evaluation: e, Left: o.remaining()})
}

// noteFreedCapacity records a change that may free capacity for external schedulers.
func (x *offers) noteFreedCapacity(c *state.Change) {
	switch c.Table {
	case state.TableNodes, state.TableConfig:
		x.freed = true
	case state.TableAllocs:
		before, after := c.Allocs()
		x.freed = x.freed || before.Exists() && before.HoldsGrant() && !(after.Exists() && after.HoldsGrant())
	}
}

// Plan holds the placements and stops that an external scheduler proposes for a claimed
// evaluation.
type Plan struct {
	Scheduler  string
	Revision   uint64
	Placements []*berthv1.PlannedInstance
	Stops      []string
	Atomic     bool
}

// Outcome is the result of a plan.
type Outcome struct {
	Response *berthv1.SubmitPlanResponse
	// allocs maps the allocation IDs in flight to their positions in the plan.
	allocs map[string]int
}

// Reason is a human-readable explanation of why an offer is waiting.
type Reason struct {
	Text     string
	Remedies []string
}

// ErrNotOffered is returned for an evaluation that is not, or no longer, offered to an external
// scheduler.
var ErrNotOffered = fmt.Errorf("the evaluation is no longer offered")

// Submit validates a plan, commits the parts that fit and returns the result of each part once it
// is durable. It is safe for concurrent use while Run runs.
func (l *Loop) Submit(ctx context.Context, namespace, job, evalID string, p *Plan) (*berthv1.SubmitPlanResponse, error) {
	r := &request{namespace: namespace, job: job, evalID: evalID, plan: p}
	if err := l.inbox.call(ctx, r); err != nil {
		return nil, err
	}
	return r.outcome.Response, nil
}

// Explain records why an offer is waiting.
func (l *Loop) Explain(ctx context.Context, namespace, job, evalID string, reason *Reason) error {
	return l.inbox.call(ctx, &request{namespace: namespace, job: job, evalID: evalID, reason: reason})
}

// addExternalReason stores an external scheduler's explanation in the evaluation.
func (b *batch) addExternalReason(j *job, r *request, nodes uint32) {
	o := j.offer
	eval := &berthv1.Evaluation{Id: o.evalID, Namespace: j.key.namespace, Job: j.key.name, JobVersion: o.spec.GetVersion(),
		Trigger: o.trigger, Status: berthv1.Evaluation_blocked, StatusReason: r.reason.Text}
	unplaced := map[string]bool{}
	for _, set := range o.asks {
		unplaced[set.name()] = unplaced[set.name()] || set.remaining > 0
	}
	for _, g := range o.groups {
		g = proto.CloneOf(g)
		if unplaced[g.GetGroup()] {
			g.Explanation = &berthv1.Explanation{Nodes: nodes, Remedies: r.reason.Remedies,
				Failed: []*berthv1.FailedCheck{{Check: "scheduler", Detail: r.reason.Text, Nodes: nodes}}}
		}
		eval.Groups = append(eval.Groups, g)
	}
	fitEvaluation(eval)
	j.evals = slices.DeleteFunc(j.evals, func(e *berthv1.Evaluation) bool { return e.GetId() == eval.GetId() })
	if j.blockedEval == nil || !sameResult(eval, j.blockedEval) || eval.GetStatusReason() != j.blockedEval.GetStatusReason() {
		b.addEvaluation(j, eval)
		j.blockedEval = eval
	}
	r.answer(nil)
}

// noopExternal is the External used when none is configured.
type noopExternal struct{}

func (noopExternal) Offer(Offer)                     {}
func (noopExternal) Withdraw(string, string, string) {}
func (noopExternal) Stirred()                        {}
func (noopExternal) Reset()                          {}

// gangSize returns the size of the gang that an ask set belongs to, or 0 if it is not in a gang.
func (o *jobOffer) gangSize(set *askSet) (n int) {
	switch {
	case o.spec.GetGang():
		return o.remaining()
	case set.asks[0].Group.GetGang():
		for _, other := range o.asks {
			if other.name() == set.name() {
				n += other.remaining
			}
		}
	}
	return n
}

// deferToExternal sets asks aside for the job's external scheduler, and reports whether it did.
func (w *work) deferToExternal(set *askSet) bool {
	if !IsExternal(w.spec) || set.compileErr != nil || set.asks[0].Power.GetOff() { // the protocol has no stopped VMs
		return false
	}
	w.external, w.asks = append(w.external, set), w.asks[1:]
	return true
}

// withdraw cancels a job's offer, if it has one.
func (x *offers) withdraw(j *job, reason string) {
	if j.offer != nil {
		x.external.Withdraw(j.key.namespace, j.key.name, reason)
		j.offer = nil
	}
}
