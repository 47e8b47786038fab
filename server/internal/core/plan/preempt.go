package plan

import (
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// Names of checks in explanations.
const (
	checkQuota = "quota"
	// checkPredecessor marks instances that only wait for their own job's allocations to exit.
	checkPredecessor = "predecessor"
	checkDeferred    = "deferred"
	checkUserLimit   = "user_limit"
)

// preempts reports whether a job may preempt other jobs.
func preempts(spec *berthv1.Job, config *berthv1.SchedulerConfig) bool {
	return spec != nil && !config.GetNoPreemption() && (spec.Preempt == nil || spec.GetPreempt())
}

// Preemptors returns a function that reports whether the jobs of a view may preempt under the current limits.
func Preemptors(view *state.View) func(*berthv1.Job) bool {
	limits := limitsCache{}
	return func(spec *berthv1.Job) bool { return limits.preempts(view, spec) }
}

// preemption is the planned placement of one instance of a set, which fits once its victims have
// exited.
type preemption struct {
	set *askSet
	scheduler.Way
}

// findPreemptions plans placements in a trial by preempting allocations below the given priority.
// A gang is placed completely or not at all. Other sets get at most limit instances each.
func findPreemptions(t *scheduler.Trial, sets []*askSet, priority uint32, limit int, gang bool) (found []preemption) {
	if gang {
		ways, _ := t.PreemptGang(asksOf(sets, true), priority)
		for _, way := range ways {
			found = append(found, preemption{sets[way.Ask], way})
		}
		return found
	}
	for _, set := range sets {
		for _, way := range t.Preempt(set.ask(min(set.remaining, limit), true), priority) {
			found = append(found, preemption{set, way})
		}
	}
	return found
}

// asksOf returns the scheduler's asks for all instances of the sets.
func asksOf(sets []*askSet, silent bool) []*scheduler.Ask {
	asks := make([]*scheduler.Ask, len(sets))
	for i, set := range sets {
		asks[i] = set.ask(set.remaining, silent)
	}
	return asks
}

// maxPreempting is the maximum number of instances for which one evaluation preempts.
const maxPreempting = 512

// preempt plans placements for asks that do not fit, evicts the victims and claims the capacity.
// The job's own stopping allocations are tried first, even if evict is false. It returns the
// number of planned instances for each set.
func (l *Loop) preempt(j *job, b *batch, sets []*askSet, gang, evict bool) map[*askSet]int {
	if served := l.preemptAsPlanned(j, b, sets, evict); served != nil {
		return served
	}
	w, asks := j.work, asksOf(sets, true)
	access := l.access(j, asks, false)
	search := func(on func(string) []scheduler.Holder, priority uint32) (found []preemption) {
		l.withAccess(access, func() {
			trial := scheduler.NewTrial(l.fleet, on, l.occupancy.budget)
			defer trial.Undo()
			takeOutWaking(trial, sets)
			found = findPreemptions(trial, sets, priority, l.preemptionLimit(j, sets[0].group), gang)
		})
		return found
	}
	var found []preemption
	if own := l.stoppingOwn(j); len(own) > 0 {
		found = search(func(node string) []scheduler.Holder { return own[node] }, 0)
	}
	remaining := 0
	for _, set := range sets {
		remaining += set.remaining
	}
	if len(found) == remaining {
		w.explainPredecessors(sets)
	} else if evict && l.preempts(w.spec) {
		found = search(l.occupancy.on, j.priority)
	}
	if len(found) == 0 {
		return nil
	}
	served, ways := map[*askSet]int{}, make([]scheduler.Way, len(found))
	for i, p := range found {
		b.evict(j, p)
		l.noteEvicted(p.Victims)
		served[p.set]++
		ways[i] = p.Way
		l.noteOvertaking(access, p.NodeID)
	}
	clear(l.explanations.entries)
	l.claim(j, access.rank, asks, ways)
	l.preemptEarmarks(ways, w.now)
	return served
}

// stoppingOwn returns, by node, the job's allocations that are stopping and were not evicted.
func (l *Loop) stoppingOwn(j *job) map[string][]scheduler.Holder {
	own := map[string][]scheduler.Holder{}
	for row := range l.view.AllocRowsByJob(j.key.namespace, j.key.name) {
		if row.HoldsGrant() && !row.Evicted() && (!row.Wanted() || len(l.occupancy.stopping) > 0 && l.occupancy.stopping[row.ID().String()]) {
			own[row.NodeID()] = append(own[row.NodeID()], l.occupancy.holder(row.Alloc()))
		}
	}
	return own
}

func (w *work) explainPredecessors(sets []*askSet) {
	for _, set := range sets {
		if o := w.outcomes[set.name()]; o != nil {
			o.Explanation = &berthv1.Explanation{Needs: o.GetExplanation().GetNeeds(), Nodes: o.GetExplanation().GetNodes(), Failed: []*berthv1.FailedCheck{{
				Check: checkPredecessor, Detail: "waiting for the job's previous allocations to exit", Nodes: o.GetExplanation().GetNodes(),
			}}}
		}
	}
}

// Reasons for evicting an allocation.
const (
	reasonPreempted = "preempted by %s (priority %d)"
	reasonReclaimed = "borrowed quota reclaimed by %s"
)

// evict stops the victims of a preemption, and lists them in the evaluation's outcome together with
// those that were evicted for the same group earlier.
func (b *batch) evict(j *job, p preemption) {
	w := j.work
	by, outcome := j.key.namespace+"/"+j.key.name+"/"+p.set.name(), w.outcomes[p.set.name()]
	w.preempting++
	for _, v := range p.Victims {
		if isSimulated(v.Alloc) { // an earmark
			continue
		}
		reason := fmt.Sprintf(reasonPreempted, by, j.priority)
		if v.Reclaimed {
			reason = fmt.Sprintf(reasonReclaimed, by)
		}
		b.evictVictim(j, outcome, v, by, reason)
	}
	for _, v := range p.Ending {
		switch a := v.Alloc; {
		case a.GetPreemptedBy() == by:
			w.awaited++
			addPreemption(outcome, v)
		case j.key == jobKey{a.GetNamespace(), a.GetJob()}:
			w.awaited++
		}
	}
}

func (b *batch) evictVictim(j *job, outcome *berthv1.GroupOutcome, v scheduler.Holder, by, reason string) {
	b.addChange(j, &berthv1.AllocChange{AllocId: v.Alloc.GetId(), Desired: berthv1.Alloc_evict.Enum(), DesiredReason: reason, PreemptedBy: by})
	j.work.awaited++
	addPreemption(outcome, v)
}

// maxPreemptions limits the victims that an outcome lists.
const maxPreemptions = 64

func addPreemption(o *berthv1.GroupOutcome, v scheduler.Holder) {
	if o == nil || len(o.GetPreemptions()) >= maxPreemptions {
		return
	}
	a := v.Alloc
	o.Preemptions = append(o.Preemptions, &berthv1.Preemption{AllocId: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(),
		Group: a.GetGroup(), Index: a.GetIndex(), NodeId: a.GetNodeId(), Node: a.GetNodeName(), Priority: v.Priority})
}
