package plan

import (
	"time"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/plan/internal/reconcile"
	"github.com/berthd/berth/server/state"
)

// DryRun returns the outcome for each group if the job were registered now. It works on a private
// fleet and changes nothing.
func DryRun(view *state.View, spec *berthv1.Job, now time.Time) ([]*berthv1.GroupOutcome, error) {
	fleet := fleetOf(view, now)
	j := &job{key: jobKey{spec.GetNamespace(), spec.GetName()}}
	stored := view.Job(spec.GetNamespace(), spec.GetName())
	next := asNext(spec, stored)
	closeClaimed(fleet, view, next)
	for _, g := range next.GetGroups() {
		if _, err := j.compile(next, g); err != nil {
			return nil, err
		}
	}
	result := Reconcile(input(view, fleet, j, next, now))
	outcomes := map[string]*berthv1.GroupOutcome{}
	for _, o := range result.Groups {
		outcomes[o.GetGroup()] = o
	}
	d := dryRun{fleet: fleet, outcomes: outcomes, spec: next, config: view.SchedulerConfig(), occupancy: newOccupancy(func() *state.View { return view })}
	d.occupancy.resizing = map[string]*resize{}
	d.trial = d.occupancy.trial(fleet)
	units := groupAsks(result.Asks, compiler(j, next))
	if next.GetGang() {
		d.place(units, true)
		return result.Groups, nil
	}
	for _, unit := range units {
		if unit.resizes {
			if unit = d.resize(unit); unit.left == 0 {
				continue
			}
		}
		d.place([]*askSet{unit}, unit.group.Gang)
	}
	return result.Groups, nil
}

// Rollout describes how a job would be rolled out if it were registered now, one line per group.
func Rollout(view *state.View, spec *berthv1.Job, now time.Time) (lines []string) {
	stored := view.Job(spec.GetNamespace(), spec.GetName())
	next := asNext(spec, stored)
	if next == stored || spec.GetType() != berthv1.Job_service && spec.GetType() != berthv1.Job_system {
		return nil
	}
	fleet, j := fleetOf(view, now), &job{key: jobKey{spec.GetNamespace(), spec.GetName()}}
	return reconcile.Describe(input(view, fleet, j, next, now), func(g *berthv1.Group, a *berthv1.Alloc) error {
		compiled, err := j.compile(next, g)
		if err == nil {
			_, err = fleet.Resize(compiled, a)
		}
		return err
	})
}

// resize resizes the allocations that fit their nodes, and returns the other asks.
func (d *dryRun) resize(unit *askSet) *askSet {
	var rest []Ask
	for _, ask := range unit.asks {
		to, err := d.fleet.Resize(unit.group, ask.Previous)
		if err != nil {
			rest = append(rest, ask)
			continue
		}
		d.occupancy.resizing[ask.Previous.GetId()] = &resize{to: to}
		o := d.outcomes[unit.name()]
		o.Updated, o.Wanted = o.Updated+1, o.Wanted-1
	}
	return unit.replacing(rest)
}

// dryRun holds a private fleet and the outcomes of the placements on it.
type dryRun struct {
	occupancy *occupancy
	spec      *berthv1.Job
	config    *berthv1.SchedulerConfig
	fleet     *scheduler.Fleet
	trial     *scheduler.Trial
	outcomes  map[string]*berthv1.GroupOutcome
}

// place places asks, all or none if together is set. A replacement may use its predecessor's
// resources. For the remainder, place finds preemption victims.
func (d *dryRun) place(units []*askSet, together bool) {
	asks := make([]*scheduler.Ask, len(units))
	for i, unit := range units {
		for _, a := range unit.asks {
			if a.Replaces {
				d.trial.TakeOut(a.Previous)
				d.outcomes[unit.name()].Stopped++
			}
		}
		asks[i] = unit.ask(unit.left, false)
	}
	placements, unplaced := scheduler.Place(d.fleet, asks)
	if together && len(unplaced) > 0 {
		for _, p := range placements {
			d.fleet.Undo(units[p.Ask].group, p)
		}
		placements = nil
	}
	for _, p := range placements {
		d.outcomes[units[p.Ask].take(p).Group.GetName()].Placed++
	}
	if len(unplaced) == 0 {
		return
	}
	var rest []*askSet
	for _, u := range unplaced {
		o := d.outcomes[units[u.Ask].name()]
		o.Explanation = u.Explanation
		o.Stopped -= min(o.GetStopped(), uint32(u.Count))
		rest = append(rest, units[u.Ask])
	}
	if together {
		rest = units
	}
	for _, unit := range rest {
		for _, a := range unit.asks {
			if a.Replaces {
				d.trial.PutBack(a.Previous) // it keeps running
			}
		}
	}
	var ways []preemption
	if preempts(d.spec, d.config) {
		ways, _ = findPreemptions(d.trial, rest, maxDryRunPreemptions, together)
	}
	if len(ways) == 0 {
		// enrich undoes its trial, so it needs a separate one.
		enrich(d.fleet, d.occupancy, d.occupancy.trial(d.fleet), d.spec, d.config, rest,
			func(unit *askSet) *berthv1.Explanation { return d.outcomes[unit.name()].GetExplanation() }, together)
	}
	for _, way := range ways {
		for _, v := range way.Victims {
			addPreemption(d.outcomes[way.unit.name()], v)
		}
	}
}

// maxDryRunPreemptions limits the instances for which a dry run searches for victims.
const maxDryRunPreemptions = 512

// asNext returns the job as it would be stored: the stored job if the spec is unchanged, otherwise
// the next version.
func asNext(spec, stored *berthv1.Job) *berthv1.Job {
	if stored != nil && !stored.GetStopped() && proto.Equal(specOf(spec), specOf(stored)) {
		return stored
	}
	next := proto.CloneOf(spec)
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
	c.LastScheduled, c.LastSkipped = nil, nil
	return c
}

func fleetOf(view *state.View, now time.Time) *scheduler.Fleet {
	fleet := scheduler.NewFleet()
	fleet.SetStrategy(view.SchedulerConfig().GetStrategy())
	for n := range view.Nodes("") {
		_, _ = fleet.UpsertNode(n) // a node with an invalid inventory accepts nothing
	}
	fleet.SetDemand(scheduler.DemandOf(view.Jobs("", "")))
	limitFleet(fleet, view, now)
	for job := range view.Jobs("", "") {
		fleet.Join(job)
	}
	for a := range view.Allocs("") {
		fleet.ChangeAlloc(nil, a)
	}
	return fleet
}
