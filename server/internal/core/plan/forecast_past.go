package plan

import (
	"strconv"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/batchlimit"
)

// PastJobs converts recorded jobs for one simulation, by the rules that the loop applies to current ones.
type PastJobs struct {
	model
	// views has an element for each job.
	views   []*state.View
	anyCaps bool
	shapes  map[string]string // jobs share these long strings
}

// NewPastJobs returns an empty set of jobs.
func NewPastJobs() *PastJobs {
	return &PastJobs{
		model:  model{snapshot: &snapshot{}, limits: limitsCache{}, index: map[scheduler.GroupKey]int{}},
		shapes: map[string]string{},
	}
}

// Add adds a group, or the gang that it belongs to. view has the resources and the scheduler's configuration of the
// job's time. nodeID, if not empty, is the only node that a single instance may use. The result has no Asks if the
// group does not compile. The caller sets its user, instances and times before the next call.
func (p *PastJobs) Add(view *state.View, spec *berthv1.Job, group *berthv1.Group, nodeID string) *simulator.Job {
	if view != p.view {
		p.view, p.anyCaps = view, p.anyCaps || batchlimit.AnyCaps(view)
		clear(p.limits)
	}
	w := p.asksOf(spec, group)
	if nodeID != "" && len(w.asks) > 0 {
		w.asks[0].Nodes = []string{nodeID}
	}
	i := p.add(spec, w)
	clear(p.index)
	p.views = append(p.views, view)
	j := &p.config.Jobs[i]
	if j.Shape != "" {
		shape := j.Shape + nodeID
		if p.shapes[shape] == "" {
			p.shapes[shape] = shape
		}
		j.Shape = p.shapes[shape]
	}
	j.Fixed = bounded(group) && scheduler.MaxUnavailable(group, 1<<20) == 0
	j.LostAfter, j.Replaced = reconcile.PatienceOf(spec, group), spec.ReplacedAtOnce(group)
	return j
}

// Config returns a configuration with the jobs, the caps of their users, and their demand for devices.
func (p *PastJobs) Config(fleet *scheduler.Fleet) simulator.Config {
	cfg := simulator.Config{Fleet: fleet, Jobs: p.config.Jobs}
	if p.anyCaps {
		cfg.Gate = newCapGate(cfg.Jobs, p.specs, func(job int) *state.View { return p.views[job] })
	}
	var d demand
	cfg.Submitted = func(job int) {
		var wanted []scheduler.Wanted
		for _, ask := range cfg.Jobs[job].Asks {
			if scheduler.AsksDevices(p.specs[job].GroupNamed(ask.Group.Key.Group)) {
				wanted = append(wanted, scheduler.Wanted{Group: ask.Group, Count: ask.Count * len(cfg.Jobs[job].Instances)})
			}
		}
		d.add(jobKey{name: strconv.Itoa(job)}, jobDemand{wanted: wanted})
		d.publish(fleet)
	}
	cfg.Finished = func(job int) {
		d.remove(jobKey{name: strconv.Itoa(job)})
		d.publish(fleet)
	}
	return cfg
}
