package plan

import (
	"fmt"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// preempts says whether a job may take the place of what has a lower priority.
func preempts(spec *berthv1.Job, config *berthv1.SchedulerConfig) bool {
	return spec != nil && !config.GetNoPreemption() && (spec.Preempt == nil || spec.GetPreempt())
}

// preemption is the way that one ask gets.
type preemption struct {
	unit *askSet
	scheduler.Way
}

// findPreemptions finds who has to give way to some asks, in a trial. What fits as it is comes
// first where all must be placed together; then the answer is for all of them or none.
func findPreemptions(t *scheduler.Trial, units []*askSet, most int, together bool) (ways []preemption, nodes []string) {
	for _, unit := range units {
		ask := unit.ask(min(unit.left, most), true)
		if together {
			placed := t.Place(ask)
			for _, p := range placed {
				nodes = append(nodes, p.NodeID)
			}
			ask = unit.without(ask, placed)
		}
		found := t.Preempt(ask, unit.group.Priority)
		for _, way := range found {
			ways, nodes = append(ways, preemption{unit, way}), append(nodes, way.NodeID)
		}
		if together && len(found) < wantedOf(ask) {
			return nil, nil
		}
	}
	return ways, nodes
}

// without is an ask less what was placed of it.
func (i *askSet) without(ask *scheduler.Ask, placed []scheduler.Placement) *scheduler.Ask {
	rest := *ask
	rest.Count -= len(placed)
	if ask.Nodes != nil {
		at := map[string]bool{}
		for _, p := range placed {
			at[p.NodeID] = true
		}
		rest.Nodes = []string{}
		for _, node := range ask.Nodes {
			if !at[node] {
				rest.Nodes = append(rest.Nodes, node)
			}
		}
	}
	return &rest
}

func wantedOf(ask *scheduler.Ask) int {
	if ask.Nodes != nil {
		return len(ask.Nodes)
	}
	return ask.Count
}

// maxPreempting is how many instances of a job others are told at a time to give way to.
const maxPreempting = 512

// preempt has those told to end that must give way to what is left of a job's asks, and
// keeps the nodes for it until they have. What is ending anyway is waited for. It gives
// the ways that were found, by ask.
func (l *Loop) preempt(j *job, b *batch, units []*askSet, together bool) map[*askSet]int {
	w, found := j.work, map[*askSet]int{}
	if !preempts(w.spec, l.view.SchedulerConfig()) {
		return found
	}
	var ways []preemption
	var nodes []string
	l.opened(j, func() {
		trial := l.occupancy.trial(l.fleet)
		defer trial.Undo()
		ways, nodes = findPreemptions(trial, units, maxPreempting, together)
	})
	for _, way := range ways {
		for _, v := range way.Victims {
			by := j.key.namespace + "/" + j.key.name + "/" + way.unit.name()
			b.change(j, &berthv1.AllocChange{AllocId: v.Alloc.GetId(), Desired: berthv1.Alloc_evict.Enum(),
				DesiredReason: fmt.Sprintf(reasonPreempted, by, w.spec.GetPriority()), PreemptedBy: by})
		}
		w.preempted(way)
		found[way.unit]++
	}
	if len(ways) > 0 {
		clear(l.shared)
	}
	w.claims = append(w.claims, nodes...)
	l.claim(j, nodes)
	if together && len(ways) > 0 {
		for _, unit := range units {
			found[unit] = unit.left
		}
	}
	return found
}

// reasonPreempted is why a victim is to end.
const reasonPreempted = "preempted by %s (priority %d)"

// maxPreemptions bounds those that an outcome names.
const maxPreemptions = 64

// preempted notes who gives way: victims, and those that were told to before.
func (w *work) preempted(way preemption) {
	w.preempting++
	o := w.outcomes[way.unit.name()]
	for _, v := range way.Victims {
		w.awaited++
		addPreemption(o, v)
	}
	for _, v := range way.Ending {
		if v.Alloc.GetPreemptedBy() == w.spec.GetNamespace()+"/"+w.spec.GetName()+"/"+way.unit.name() {
			w.awaited++
			addPreemption(o, v)
		}
	}
}

func addPreemption(o *berthv1.GroupOutcome, v scheduler.Holder) {
	if o == nil || len(o.GetPreemptions()) >= maxPreemptions {
		return
	}
	a := v.Alloc
	o.Preemptions = append(o.Preemptions, &berthv1.Preemption{AllocId: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(),
		Group: a.GetGroup(), Index: a.GetIndex(), NodeId: a.GetNodeId(), Node: a.GetNodeName(), Priority: v.Priority})
}
