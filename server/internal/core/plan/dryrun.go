package plan

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/history/actor"
	"github.com/berthd/berth/server/internal/network/ipam"
)

// DryRun returns the outcome for each group if the job were registered now. It works on a private
// fleet and changes nothing. It ignores capacity that is held for other jobs; use Loop.DryRun to
// include holds.
func DryRun(view *state.View, spec *berthv1.Job, now time.Time) ([]*berthv1.GroupOutcome, error) {
	return simulate(view, spec, now, func(*reconcile.Input) {}, nil)
}

// DryRun is like the function DryRun, but respects the capacity and quota that are held for other
// jobs. It is safe for concurrent use while Run runs.
func (l *Loop) DryRun(ctx context.Context, spec *berthv1.Job) ([]*berthv1.GroupOutcome, error) {
	return simulate(l.cfg.Store.View(), spec, time.Now(), l.outages.addSilence, func(d *dryRun, sets []*askSet) error {
		return l.inbox.call(ctx, &request{run: func(now time.Time) { l.copyHolds(d, sets, actor.Of(ctx).GetAuthor(), now) }})
	})
}

// copyHolds copies to a dry run's fleet the holds that its job may not use.
func (l *Loop) copyHolds(d *dryRun, sets []*askSet, caller *berthv1.Author, now time.Time) {
	key := jobKey{d.spec.GetNamespace(), d.spec.GetName()}
	j := &job{key: key, user: caller, priority: d.spec.GetPriority(), maxRunTime: d.spec.GetMaxRunTime().AsDuration()}
	existing := l.jobs[key]
	if existing != nil {
		j.seq, j.user = existing.seq, existing.user
	}
	asks, _ := minimalAsks(sets[:1])
	if j.seq == 0 || existing.deferred || now.Before(existing.queueTime.Add(sets[0].group.LocalityWait())) {
		d.fleet.SetHolders(d.occupancy.on, func() time.Time { return now })
	}
	d.rank = l.rank(j, asks)
	l.protectQueue(&d.rank, now)
	access := l.access(j, asks, true)
	access.job = existing
	_, closed := l.partitionHolds(access)
	for _, hold := range closed {
		hold.CopyTo(d.fleet)
	}
	l.copyEarmarks(d, existing, sets)
	if h := l.quotaHoldIn(key.namespace); h.job != existing && h.Precedes(d.rank) {
		d.quota = h
	}
	j.subject = subjectOf(d.spec, j.user)
	if !d.spec.GetGang() || slices.ContainsFunc(sets, func(set *askSet) bool { return set.compileErr != nil }) {
		sets = sets[:1]
	}
	need, instances := userNeed(sets)
	d.capped = l.capObstacle(j, need, instances)
}

// simulate evaluates a job on a private fleet. complete adds to the reconciler's input. If prepare is
// not nil, it is called before placement.
func simulate(view *state.View, spec *berthv1.Job, now time.Time, complete func(*reconcile.Input), prepare func(*dryRun, []*askSet) error) ([]*berthv1.GroupOutcome, error) {
	// The fleet costs as much as the cluster is large, and most jobs of an apply are unchanged and do not need it.
	lazyFleet := sync.OnceValue(func() *scheduler.Fleet { return fleetOf(view, now) })
	j := detachedJob(view, spec)
	next := nextVersion(view, spec)
	for _, g := range next.GetGroups() {
		if _, err := j.compile(next, g); err != nil {
			return nil, err
		}
	}
	in := lazyInput(view, lazyFleet, j, next, now)
	complete(&in)
	result := reconcile.Reconcile(in)
	outcomes := map[string]*berthv1.GroupOutcome{}
	for _, o := range result.Groups {
		outcomes[o.GetGroup()] = o
	}
	if addTotals(view, lazyFleet, next, now, outcomes); len(result.Asks) == 0 {
		return result.Groups, nil
	}
	fleet := lazyFleet()
	d := dryRun{fleet: fleet, outcomes: outcomes, spec: limitPreemption(view, next), config: view.SchedulerConfig(), occupancy: newOccupancy(func() *state.View { return view })}
	d.occupancy.resizing = map[string]*resize{}
	d.trial = d.occupancy.trial(fleet)
	sets := splitByVolume(view, j.key.namespace, groupAsks(view, result.Asks, compiler(j, next)))
	d.binder = binder{view: view, fleet: fleet, now: now, listening: in.Listening}
	for _, set := range sets {
		d.binder.bindSet(set)
	}
	if sets = d.withholdUnaddressed(view, sets); len(sets) == 0 {
		return result.Groups, nil
	}
	if prepare != nil && sets[0].compileErr == nil {
		if err := prepare(&d, sets); err != nil {
			return nil, err
		}
	}
	if next.GetGang() {
		d.place(sets, true)
		return result.Groups, nil
	}
	for _, set := range sets {
		if set.resizes {
			if set = d.resize(set); set.remaining == 0 {
				continue
			}
			d.binder.bindSet(set)
		}
		if d.placeShared(view, set); set.remaining > 0 {
			d.place([]*askSet{set}, set.group.Gang)
		}
	}
	return result.Groups, nil
}

// lazyInput is like input, but calls fleet only if the reconciler asks about nodes.
func lazyInput(view *state.View, fleet func() *scheduler.Fleet, j *job, spec *berthv1.Job, now time.Time) reconcile.Input {
	in, full := input(view, nil, j, spec, now), sync.OnceValue(func() reconcile.Input { return input(view, fleet(), j, spec, now) })
	in.Feasible = func(g *berthv1.Group) []string { return full().Feasible(g) }
	in.Allows = func(g *berthv1.Group, node string) bool { return full().Allows(g, node) }
	in.FitsInPlace = func(ask *reconcile.Ask) bool { return full().FitsInPlace(ask) }
	return in
}

// Rollout describes how a job would be rolled out if it were registered now, one line per group.
// For a batch job, it names the dependency that would keep the job from starting.
func Rollout(view *state.View, spec *berthv1.Job, now time.Time) (lines []string) {
	stored := view.Job(spec.GetNamespace(), spec.GetName())
	next := nextVersion(view, spec)
	if len(next.GetDependsOn()) > 0 && !next.IsParent() {
		j := detachedJob(view, spec)
		return reconcile.DescribeDependencies(input(view, scheduler.NewFleet(), j, next, now))
	}
	if next == stored || spec.GetType() != berthv1.Job_service && spec.GetType() != berthv1.Job_system {
		return nil
	}
	fleet, j := fleetOf(view, now), detachedJob(view, spec)
	return reconcile.Describe(input(view, fleet, j, next, now), resizer(view, j, next, now, func() *scheduler.Fleet { return fleet }))
}

// addTotals sets the totals of the whole rollout on the outcomes of a service or system job.
func addTotals(view *state.View, fleet func() *scheduler.Fleet, next *berthv1.Job, now time.Time, outcomes map[string]*berthv1.GroupOutcome) {
	if next.GetType() != berthv1.Job_service && next.GetType() != berthv1.Job_system || next == view.Job(next.GetNamespace(), next.GetName()) {
		return
	}
	j := detachedJob(view, next)
	scratch := sync.OnceValue(func() *scheduler.Fleet { return fleetOf(view, now) }) // resizing changes the fleet
	for group, totals := range reconcile.Totals(lazyInput(view, fleet, j, next, now), resizer(view, j, next, now, scratch)) {
		outcomes[group].Totals = totals
	}
}

// resizer returns a function that resizes an allocation to a group of next, or returns why the new
// size does not fit its node.
func resizer(view *state.View, j *job, next *berthv1.Job, now time.Time, fleet func() *scheduler.Fleet) func(*berthv1.Group, *berthv1.Alloc) error {
	return func(g *berthv1.Group, a *berthv1.Alloc) error {
		compiled, err := j.compile(next, g)
		if err != nil {
			return err
		}
		if usesPools(view, next.GetNamespace(), g) {
			ask := &reconcile.Ask{Group: g, Index: a.GetIndex(), Previous: a, Replaces: true, Resizes: true}
			compiled = (&binder{view: view, fleet: fleet(), now: now}).bind(compiled, ask, a.GetAssignment())
		}
		_, err = fleet().Resize(compiled, a)
		return err
	}
}

// withholdUnaddressed explains the asks that would get no addresses, and returns the others.
func (d *dryRun) withholdUnaddressed(view *state.View, sets []*askSet) (rest []*askSet) {
	addresses := ipam.New(func() string { return "" })
	for _, set := range sets {
		if set.resizes {
			rest = append(rest, set)
			continue
		}
		t := tryAddresses(addresses, view, d.spec, set.asks, set.remaining, nil)
		if len(t.blocked) == 0 {
			rest = append(rest, set)
			continue
		}
		d.outcomes[set.name()].Explanation = explainRefusals(t.refusals)
		if asks := slices.Concat(t.ready, t.stopFirst, t.waiting); d.spec.GetGang() {
			return nil
		} else if len(asks) > 0 && !set.asks[0].Group.GetGang() {
			rest = append(rest, set.with(asks))
		}
	}
	return rest
}

// resize resizes the allocations that fit their nodes, and returns the other asks.
func (d *dryRun) resize(set *askSet) *askSet {
	var rest []reconcile.Ask
	for _, ask := range set.asks {
		to, err := d.fleet.Resize(set.group, ask.Previous)
		if err != nil {
			rest = append(rest, ask)
			continue
		}
		d.occupancy.resizing[ask.Previous.GetId()] = &resize{to: to}
		o := d.outcomes[set.name()]
		o.Updated, o.Wanted = o.Updated+1, o.Wanted-1
	}
	return set.replacing(rest)
}

// dryRun holds a private fleet and the outcomes of the placements on it.
type dryRun struct {
	binder    binder
	occupancy *occupancy
	spec      *berthv1.Job
	config    *berthv1.SchedulerConfig
	fleet     *scheduler.Fleet
	trial     *scheduler.Trial
	outcomes  map[string]*berthv1.GroupOutcome
	// quota is the quota that is held for a job of the namespace that is ahead of this one.
	quota quotaHold
	// rank is this job's position in the queue.
	rank queuepolicy.Job
	// capped names the cap that keeps the job's user from starting it, or is "".
	capped string
}

// place places asks, all or none if atomic is set. A replacement may use its predecessor's
// resources. For the remainder, place finds preemption victims.
func (d *dryRun) place(sets []*askSet, atomic bool) {
	if d.capped != "" {
		for _, set := range sets {
			d.outcomes[set.name()].Explanation = explainCap(d.capped)
		}
		return
	}
	if first, need := minimalAsks(sets); !sets[0].replaces && d.quota.Contests(d.fleet.Quotas(), &need) && d.fleet.CanEverFit(first) {
		for _, set := range sets {
			d.outcomes[set.name()].Explanation = d.quota.explanation(d.spec, d.fleet.Quotas(), &need)
		}
		return
	}
	asks := make([]*scheduler.Ask, len(sets))
	for i, set := range sets {
		for _, a := range set.asks {
			if a.Replaces {
				d.trial.TakeOut(a.Previous)
				d.outcomes[set.name()].Stopped++
			}
		}
		asks[i] = set.ask(set.remaining, false)
	}
	placements, unplaced := placeOn(d.fleet, asks, atomic)
	for _, p := range placements {
		d.outcomes[sets[p.Ask].take(p).Group.GetName()].Placed++
	}
	if len(unplaced) == 0 {
		return
	}
	var rest []*askSet
	for _, u := range unplaced {
		o := d.outcomes[sets[u.Ask].name()]
		o.Explanation = u.Explanation
		o.Stopped -= min(o.GetStopped(), uint32(u.Count))
		rest = append(rest, sets[u.Ask])
	}
	if atomic {
		rest = sets
	}
	for _, set := range rest {
		for _, a := range set.asks {
			if a.Replaces {
				d.trial.PutBack(a.Previous) // the predecessor keeps running
			}
		}
	}
	d.preempt(rest, atomic)
}

// preempt lists the victims for asks that do not fit, or else completes their explanations.
func (d *dryRun) preempt(rest []*askSet, atomic bool) {
	var preemptions []preemption
	if preempts(d.spec, d.config) && !rest[0].provisional {
		preemptions = findPreemptions(d.trial, rest, d.spec.GetPriority(), maxDryRunPreemptions, atomic)
	}
	if len(preemptions) == 0 {
		// completeExplanations undoes its trial, so it needs a separate one.
		completeExplanations(d.fleet, d.occupancy, d.occupancy.trial(d.fleet), d.spec, d.config, rest,
			func(set *askSet) *berthv1.Explanation { return d.outcomes[set.name()].GetExplanation() }, atomic)
	}
	for _, p := range preemptions {
		for _, v := range p.Victims {
			addPreemption(d.outcomes[p.set.name()], v)
		}
	}
}

// maxDryRunPreemptions limits the instances for which a dry run searches for victims.
const maxDryRunPreemptions = 512

// nextVersion returns the job as it would be stored: the stored job if it is unchanged and has not
// failed, otherwise the next version.
func nextVersion(view *state.View, spec *berthv1.Job) *berthv1.Job {
	stored, next := view.Job(spec.GetNamespace(), spec.GetName()), proto.CloneOf(spec)
	next.NamespaceId = view.SuccessorID(spec.GetNamespace())
	for _, g := range next.GetGroups() {
		g.TimeShare = stored.GroupNamed(g.GetName()).GetTimeShare()
	}
	if stored != nil && !stored.GetStopped() && !stored.Failed() && proto.Equal(specOf(next), specOf(stored)) {
		return stored
	}
	next.Version = stored.GetVersion() + 1
	next.Stopped, next.Purge, next.Stable, next.RevertedTo = false, false, false, 0
	next.Status = stored.GetStatus()
	if next.GetStatus() == berthv1.Job_dead {
		next.Status = berthv1.Job_pending
	}
	return next
}

// specOf returns a copy of a job without the fields that servers set.
func specOf(j *berthv1.Job) *berthv1.Job {
	c := proto.CloneOf(j)
	c.Version, c.Stopped, c.Status, c.StatusReason, c.SubmitTime, c.Source, c.Purge = 0, false, 0, "", nil, nil, false
	c.CreateRevision, c.ModifyRevision, c.SpecRevision, c.Stable, c.RevertedTo = 0, 0, 0, false, 0
	c.LastScheduled, c.LastSkipped, c.CreatedBy, c.ModifiedBy = nil, nil, nil, nil
	c.IdleGpus = nil
	return c
}

func fleetOf(view *state.View, now time.Time) *scheduler.Fleet {
	fleet := scheduler.NewFleet()
	fleet.SetFeatureLevel(view.FeatureLevel())
	fleet.SetStrategy(view.SchedulerConfig().GetStrategy())
	for n := range view.Nodes("") {
		_, _ = fleet.UpsertNode(n) // a node with an invalid inventory accepts nothing
	}
	fleet.SetDemand(scheduler.DemandOf(view.Jobs("", "")))
	reservations, _ := activeReservations(view, now)
	fleet.Reserve(reservations)
	for ns := range view.Namespaces() {
		fleet.SetQuota(ns.GetName(), ns.EffectiveQuota(), func(func(*berthv1.Alloc) bool) {})
		fleet.SetBorrowing(ns.GetName(), ns.GetBorrow())
	}
	for job := range view.Jobs("", "") {
		fleet.Join(job)
	}
	for a := range view.Allocs("") {
		fleet.ChangeAlloc(nil, a)
	}
	return fleet
}
