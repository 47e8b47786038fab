package plan

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// maxQueuedInstances limits the waiting instances that one call of Apply tries to place.
const maxQueuedInstances = 20_000

// submission collects the requests of several jobs.
type submission struct {
	requests []*simulator.Request
	invalid  []simulator.Casualty
}

func (s *submission) add(r *restarter, spec *berthv1.Job, asks []reconcile.Ask) {
	successors := make([]reconcile.Successor, len(asks))
	for i, ask := range asks {
		successors[i].Ask = ask
	}
	requests, invalid := r.requests(spec, successors)
	for _, q := range requests {
		q.Whole = false // the asks cover the gang
	}
	s.requests, s.invalid = append(s.requests, requests...), append(s.invalid, invalid...)
}

func (c *Check) place(ctx context.Context, s *submission) (*simulator.Outcome, error) {
	slices.SortStableFunc(s.requests, func(a, b *simulator.Request) int { return cmp.Compare(b.Priority, a.Priority) })
	return c.cluster.Place(ctx, s.requests, s.invalid)
}

// setJob adds a job or replaces its latest version.
func (c *Check) setJob(spec *berthv1.Job) {
	r, key := c.rules, keyOf(spec)
	old, overlaid, lowest := r.state.Job(key.namespace, key.name), r.state.jobs[key], r.lowest
	r.state.jobs[key] = spec
	r.fleet.Join(spec)
	r.notePriority(spec)
	c.cluster.OnUndo(func() {
		r.fleet.Leave(spec)
		r.fleet.Join(old)
		if r.state.jobs[key], r.lowest = overlaid, lowest; overlaid == nil {
			delete(r.state.jobs, key)
		}
	})
}

// wanted returns an ask for each instance of a group that runs at one time.
func (c *Check) wanted(spec *berthv1.Job, g *berthv1.Group) (asks []reconcile.Ask) {
	one := reconcile.Ask{Group: g, Count: 1}
	if spec.IsGang(g) {
		one.Attempt = 1
	}
	if g.GetPower().StartsStopped() {
		one.Power = &berthv1.Power{Off: true}
	}
	if perNode(spec) {
		for _, one.Node = range input(c.rules.state.View, c.rules.fleet, c.rules.jobOf(spec), spec, c.rules.now).Feasible(g) {
			asks = append(asks, one)
		}
		return asks
	}
	count := scheduler.GroupSize(spec, g)
	for i := range min(count, cmp.Or(int(g.GetMaxParallel()), count)) {
		one.Index, one.Standby = uint32(i), i >= scheduler.GroupCount(g)
		asks = append(asks, one)
	}
	return asks
}

// submitJobs adds the volumes and jobs of a hypothesis, and starts its VMs.
func (c *Check) submitJobs(ctx context.Context, h *Hypothesis) (*simulator.Outcome, error) {
	state, s := c.rules.state, &submission{}
	for _, v := range h.Volumes {
		key := volumeKey{v.GetNamespace(), v.GetName()}
		old := state.volumes[key]
		state.volumes[key] = v
		c.cluster.OnUndo(func() { state.volumes[key] = old })
	}
	specs := map[jobKey]*berthv1.Job{}
	for _, id := range h.Start {
		a := state.Alloc(id)
		if specs[jobOfAlloc(a)] = state.Job(a.GetNamespace(), a.GetJob()); a == nil || specs[jobOfAlloc(a)] == nil {
			return nil, problem.New(problem.NotFound, "alloc_id", "allocation %q not found", id)
		}
	}
	for _, spec := range h.Jobs {
		specs[keyOf(spec)] = nextVersion(state.View, spec)
	}
	for _, spec := range slices.SortedFunc(maps.Values(specs), compareSpecs) {
		asks, err := c.rollOut(spec, h.Start)
		if err != nil {
			return nil, err
		}
		s.add(c.rules.restarter, spec, asks)
	}
	return c.place(ctx, s)
}

func compareSpecs(a, b *berthv1.Job) int {
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
}

// rollOut makes spec the latest version of its job, and returns the asks for its new and changed
// instances. It releases the old grants. A changed instance stays on its node if it fits there.
func (c *Check) rollOut(spec *berthv1.Job, start []string) (asks []reconcile.Ask, err error) {
	old := c.rules.state.Job(spec.GetNamespace(), spec.GetName())
	leaving := c.rules.state.instances(cmp.Or(old, spec))
	c.setJob(spec)
	for _, g := range spec.GetGroups() {
		compiled, err := c.compile(spec, g)
		if err != nil {
			return nil, err
		}
		if spec.IsParent() {
			continue
		}
		sameShape := map[*berthv1.Job]bool{}
		unchanged := func(a *berthv1.Alloc) bool {
			version := old
			if !isSimulated(a) { // a rollout in progress may not have reached it
				version = cmp.Or(c.rules.state.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()), old)
			}
			if _, known := sameShape[version]; !known && version.GroupNamed(g.GetName()) != nil {
				was, err := c.compile(version, version.GroupNamed(g.GetName()))
				sameShape[version] = err == nil && was.Shape() == compiled.Shape()
			}
			return sameShape[version]
		}
		for _, ask := range c.wanted(spec, g) {
			a := c.cluster.Current(leaving[instanceOfAsk(&ask)])
			starts := a != nil && slices.Contains(start, a.GetId())
			if a != nil && simulator.Active(a) && !starts && unchanged(a) {
				delete(leaving, instanceOfAsk(&ask))
				continue
			}
			if a != nil {
				ask.Previous, ask.Preferred, ask.Power = a, a.GetNodeId(), a.GetPower()
			}
			if starts {
				ask.Power = nil
			}
			asks = append(asks, ask)
		}
	}
	for _, a := range sortedAllocs(leaving) {
		c.cluster.Exit(a)
	}
	return asks, nil
}

// placeSystemJobs places the missing instances of the system jobs on some nodes.
func (c *Check) placeSystemJobs(ctx context.Context, nodes map[string]bool) (*simulator.Outcome, error) {
	state, s := c.rules.state, &submission{}
	for stored := range state.Jobs("", "") {
		spec := state.Job(stored.GetNamespace(), stored.GetName())
		if spec.GetType() != berthv1.Job_system || spec.GetStopped() {
			continue
		}
		present := state.instances(spec)
		for _, g := range spec.GetGroups() {
			s.add(c.rules.restarter, spec, slices.DeleteFunc(c.wanted(spec, g), func(ask reconcile.Ask) bool {
				return !nodes[ask.Node] || c.cluster.Current(present[instanceOfAsk(&ask)]) != nil
			}))
		}
	}
	return c.place(ctx, s)
}

// gangSize returns the number of a job's instances that belong to a gang, and so cannot be tried in part.
func gangSize(spec *berthv1.Job) (n int) {
	for _, g := range spec.GetGroups() {
		if spec.IsGang(g) {
			n += scheduler.GroupSize(spec, g)
		}
	}
	return n
}

// placeWaiting places what the reconciler asks for in the jobs with a pending or blocked evaluation,
// by priority and then by arrival.
func (c *Check) placeWaiting(ctx context.Context, h *Hypothesis) (*simulator.Outcome, error) {
	if !h.Waiting {
		return &simulator.Outcome{}, nil
	}
	r, s, left := c.rules, &submission{}, maxQueuedInstances
	for _, spec := range c.waitingJobs() {
		if gangSize(spec) > maxQueuedInstances {
			continue
		}
		present := r.state.instances(spec)
		var asks []reconcile.Ask
		for _, ask := range reconcile.Reconcile(input(r.state.View, r.fleet, r.jobOf(spec), spec, r.now)).Asks {
			for count := ask.Count; count > 0 && (left > 0 || ask.Attempt > 0) && !ask.Replaces && !ask.Incoming; count-- {
				if ask.Count = 1; !isSimulated(present[instanceOfAsk(&ask)]) {
					asks, left = append(asks, ask), left-1
				}
				ask.Index++
			}
		}
		if s.add(r.restarter, spec, asks); left <= 0 {
			break
		}
	}
	for _, q := range s.requests {
		q.Preempts = false
	}
	return c.place(ctx, s)
}

func (c *Check) waitingJobs() []*berthv1.Job {
	r, since := c.rules, map[*berthv1.Job]uint64{}
	for e := range r.state.Evaluations("") {
		spec := r.state.View.Job(e.GetNamespace(), e.GetJob())
		_, deferred := queuepolicy.Deferral(spec, r.now)
		waits := e.GetStatus() == berthv1.Evaluation_blocked || e.GetStatus() == berthv1.Evaluation_pending
		if waits && spec != nil && !deferred && r.state.jobs[keyOf(spec)] == nil {
			since[spec] = min(e.GetCreateRevision(), cmp.Or(since[spec], e.GetCreateRevision()))
		}
	}
	return slices.SortedFunc(maps.Keys(since), func(a, b *berthv1.Job) int {
		return cmp.Or(cmp.Compare(b.GetPriority(), a.GetPriority()), cmp.Compare(since[a], since[b]), compareSpecs(a, b))
	})
}
