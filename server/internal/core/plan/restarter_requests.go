package plan

import (
	"slices"
	"strconv"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// simulatedRevision makes simulated allocations younger than those in flight.
const simulatedRevision = 2 * pendingRevision

// requests groups a job's asks, each for one instance, as the loop does. The asks of a group that does
// not compile become casualties.
func (r *restarter) requests(spec *berthv1.Job, successors []reconcile.Successor) (requests []*simulator.Request, invalid []simulator.Casualty) {
	asks, byInstance := make([]reconcile.Ask, len(successors)), map[instanceKey]*reconcile.Successor{}
	for i := range successors {
		asks[i] = successors[i].Ask
		byInstance[instanceOfAsk(&asks[i])] = &successors[i]
	}
	var gang []*askSet
	for _, set := range splitByVolume(r.state, spec.GetNamespace(), groupAsks(r.state.View, asks, compiler(r.jobOf(spec), spec))) {
		switch {
		case set.compileErr != nil:
			invalid = append(invalid, r.invalid(spec, set)...)
		case spec.GetGang():
			gang = append(gang, set)
		case set.group.Gang || set.unbound == nil && !perNode(spec):
			requests = append(requests, r.request(spec, byInstance, set))
		default: // each instance has its own node, or depends on the claims of the one before
			for one := range slices.Chunk(set.asks, 1) {
				requests = append(requests, r.request(spec, byInstance, set.with(one)))
			}
		}
	}
	if len(gang) > 0 {
		requests = append(requests, r.request(spec, byInstance, gang...))
	}
	return requests, invalid
}

func instanceOfAsk(a *reconcile.Ask) instanceKey {
	if a.Node != "" {
		return instanceKey{group: a.Group.GetName(), node: a.Node}
	}
	return instanceKey{group: a.Group.GetName(), index: a.Index}
}

func (r *restarter) invalid(spec *berthv1.Job, set *askSet) (casualties []simulator.Casualty) {
	for i := range set.asks {
		ask := &set.asks[i]
		c := simulator.Casualty{
			Alloc: ask.Previous, Cause: simulator.Policy, Detail: "its job has an invalid spec: " + set.compileErr.Error(),
			Expected: expected(spec, ask.Group, ask.Index, ask.Power.GetOff()), Priority: spec.GetPriority(),
		}
		if c.Alloc == nil {
			c.Alloc = r.simulated(spec, ask)
		}
		casualties = append(casualties, c)
	}
	return casualties
}

// request returns the request for one set, or for the sets of a gang.
func (r *restarter) request(spec *berthv1.Job, successors map[instanceKey]*reconcile.Successor, sets ...*askSet) *simulator.Request {
	first := &sets[0].asks[0]
	q := &simulator.Request{
		Priority: spec.GetPriority(), Preferred: sets[0].preferred, Expected: expected(spec, first.Group, first.Index, first.Power.GetOff()),
		Preempts: !sets[0].provisional && !sets[0].group.BestEffort() && r.preempts(spec),
	}
	for _, set := range sets {
		for i := range set.asks {
			ask := &set.asks[i]
			s := successors[instanceOfAsk(ask)]
			q.Instances = append(q.Instances, simulator.Instance{Previous: ask.Previous, Next: r.simulated(spec, ask), Live: ask.Incoming, Stays: s.Blocked})
			q.Waits = q.Max(s.Waits)
		}
	}
	q.Gang, _ = gangOf(spec, first.Group)
	q.Sharing = r.sharing(spec, sets[0])
	q.Whole = spec.RestartsTogether(first.Group) && first.Previous != nil
	q.Bind = func() []*scheduler.Ask {
		r.visit(spec)
		asks := make([]*scheduler.Ask, len(sets))
		for i, set := range sets {
			if set.unbound != nil {
				r.binder(spec, &set.asks[0], r.now.Add(simulator.MaxWait)).bindSet(set)
			}
			asks[i] = set.ask(set.remaining, true)
			if asks[i].Leaving = nil; r.fleet.MayRelax(set.group) { // a gang waits only briefly for its locality
				asks[i].Group = set.group.Relaxed()
			}
		}
		return asks
	}
	return q
}

// simulated returns the running allocation of an ask, without a node. It keeps the predecessor's tasks, which have the hardware of its VMs.
func (r *restarter) simulated(spec *berthv1.Job, ask *reconcile.Ask) *berthv1.Alloc {
	r.created++
	return &berthv1.Alloc{
		Id: simulatedPrefix + strconv.FormatUint(r.created, 10) + "-" + ask.Previous.GetId(), CreateRevision: simulatedRevision + r.created,
		Namespace: spec.GetNamespace(), Job: spec.GetName(), JobVersion: spec.GetVersion(), Group: ask.Group.GetName(), Index: ask.Index,
		Status: berthv1.Alloc_running, Standby: ask.Standby, Power: ask.Power, Attempt: ask.Attempt, Tasks: ask.Previous.GetTasks(),
	}
}
