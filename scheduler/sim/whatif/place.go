package whatif

import (
	"cmp"
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// ask is a scheduler.Ask with its job and the reason why it needs placing.
type ask struct {
	scheduler.Ask
	job    *berthv1.Job
	reason string
}

// asks returns all instances that need placing after the change.
func (w *simulation) asks() ([]*ask, error) {
	var out []*ask
	if w.q.Job != nil {
		for _, g := range w.q.Job.GetGroups() {
			a, err := w.askFor(w.q.Job, g, ForJob, scheduler.GroupCount(g))
			if err != nil {
				return nil, err
			}
			out = append(out, a)
		}
	}
	for _, job := range w.Jobs {
		if job.GetStopped() || job.GetStatus() == berthv1.Job_dead || job.IsParent() {
			continue
		}
		if w.q.Job != nil && job.GetNamespace() == w.q.Job.GetNamespace() && job.GetName() == w.q.Job.GetName() {
			continue
		}
		for _, g := range job.GetGroups() {
			displaced, missing := w.countMissing(job, g)
			out = w.appendAsk(out, job, g, Displaced, displaced)
			out = w.appendAsk(out, job, g, Waiting, missing)
		}
	}
	slices.SortStableFunc(out, func(a, b *ask) int {
		return cmp.Or(cmp.Compare(a.Group.Key.Namespace, b.Group.Key.Namespace), cmp.Compare(a.Group.Key.Job, b.Group.Key.Job),
			cmp.Compare(a.Group.Key.Group, b.Group.Key.Group), cmp.Compare(a.reason, b.reason))
	})
	return slices.DeleteFunc(out, func(a *ask) bool { return a.Count == 0 && len(a.Nodes) == 0 }), nil
}

// appendAsk appends an ask for count instances. It skips an invalid group, which the servers
// cannot place either.
func (w *simulation) appendAsk(out []*ask, job *berthv1.Job, g *berthv1.Group, reason string, count int) []*ask {
	if count == 0 {
		return out
	}
	if a, err := w.askFor(job, g, reason, count); err == nil {
		out = append(out, a)
	}
	return out
}

func (w *simulation) askFor(job *berthv1.Job, g *berthv1.Group, reason string, count int) (*ask, error) {
	compiled, err := scheduler.Compile(job, g)
	if err != nil {
		return nil, err
	}
	a := &ask{Ask: scheduler.Ask{Group: compiled, Count: count}, job: job, reason: reason}
	if runsOnEveryNode(job) {
		a.Nodes = w.fleet.Feasible(compiled)
		if reason != ForJob { // existing nodes already have their instance
			a.Nodes = slices.DeleteFunc(a.Nodes, func(id string) bool { return !w.isAdded(id) })
		}
		a.Count = len(a.Nodes)
	}
	return a, nil
}

// runsOnEveryNode reports whether the job is a system or sysbatch job.
func runsOnEveryNode(job *berthv1.Job) bool {
	return job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch
}

func (w *simulation) isAdded(id string) bool {
	return slices.ContainsFunc(w.answer.Added, func(n *berthv1.Node) bool { return n.GetId() == id })
}

// countMissing returns how many instances of a group lose their node, and how many are already pending.
func (w *simulation) countMissing(job *berthv1.Job, g *berthv1.Group) (displaced, missing int) {
	if runsOnEveryNode(job) {
		return 0, len(w.answer.Added)
	}
	t := w.tallies[scheduler.GroupKey{Namespace: job.GetNamespace(), Job: job.GetName(), Group: g.GetName()}]
	existing := t.staying + t.displaced
	if job.GetType() == berthv1.Job_batch {
		existing += t.complete
	}
	return t.displaced, max(scheduler.GroupCount(g)-existing, 0)
}

// place places all asks by descending priority, and then looks for victims for those that failed.
func (w *simulation) place(asks []*ask) {
	slices.SortStableFunc(asks, func(a, b *ask) int { return cmp.Compare(b.Group.Priority, a.Group.Priority) })
	type failure struct {
		unit     []*ask
		unplaced []scheduler.Unplaced
	}
	var failures []failure
	for len(asks) > 0 {
		n := 1
		for n < len(asks) && gangOf(asks[0].job, asks[0].Group.Key.Group) != "" && sameGang(asks[0], asks[n]) {
			n++
		}
		if unplaced := w.placeUnit(asks[:n]); len(unplaced) > 0 {
			failures = append(failures, failure{asks[:n], unplaced})
		}
		asks = asks[n:]
	}
	for _, f := range failures {
		w.recordUnplaced(f.unit, f.unplaced)
	}
}

// gangOf returns the name of a group's gang, or "" if it is in none.
func gangOf(job *berthv1.Job, group string) string {
	switch name := job.GetNamespace() + "/" + job.GetName(); {
	case job.GetGang():
		return name
	case job.GroupNamed(group).GetGang():
		return name + "/" + group
	}
	return ""
}

func sameGang(a, b *ask) bool {
	return gangOf(a.job, a.Group.Key.Group) == gangOf(b.job, b.Group.Key.Group)
}

func plainAsks(unit []*ask) []*scheduler.Ask {
	plain := make([]*scheduler.Ask, len(unit))
	for i, a := range unit {
		plain[i] = &a.Ask
	}
	return plain
}

// placeUnit places a single ask, or all asks of a gang.
func (w *simulation) placeUnit(unit []*ask) []scheduler.Unplaced {
	place := scheduler.Place
	if unit[0].Group.Gang {
		place = scheduler.PlaceGang
	}
	placements, unplaced := place(w.fleet, plainAsks(unit))
	for _, p := range placements {
		k := unit[p.Ask].Group.Key
		w.answer.Placements = append(w.answer.Placements, Placement{k.Namespace, k.Job, k.Group, unit[p.Ask].reason, p.NodeID, p.NodeName, p.Assignment})
	}
	return unplaced
}

// recordUnplaced records the instances of a unit that did not fit, with their victims.
func (w *simulation) recordUnplaced(unit []*ask, failed []scheduler.Unplaced) {
	results := make([]Unplaced, len(unit))
	for i, a := range unit {
		k := a.Group.Key
		results[i] = Unplaced{Namespace: k.Namespace, Job: k.Job, Group: k.Group, Why: a.reason, Count: a.Count,
			Explanation: &berthv1.Explanation{Remedies: []string{"this group fits, but another group of its gang does not"}}}
	}
	for _, u := range failed {
		results[u.Ask].Count, results[u.Ask].Explanation = u.Count, u.Explanation
	}
	for _, way := range w.preempt(unit, results[0].Count) {
		results[way.Ask].Ways = append(results[way.Ask].Ways, way)
	}
	w.answer.Unplaced = append(w.answer.Unplaced, results...)
}

// preempt finds victims for a gang, or for count instances of a single ask.
func (w *simulation) preempt(unit []*ask, count int) (ways []scheduler.Way) {
	job, rest := unit[0].job, unit[0].Ask
	if w.Config.GetNoPreemption() || job.Preempt != nil && !job.GetPreempt() || rest.Nodes != nil {
		return nil
	}
	trial := scheduler.NewTrial(w.fleet, w.holders, w.budget)
	defer trial.Undo()
	if rest.Group.Gang {
		ways, _ = trial.PreemptGang(plainAsks(unit), job.GetPriority())
		return ways
	}
	rest.Count = count
	return trial.Preempt(&rest, job.GetPriority())
}

// holders returns the allocations on a node.
func (w *simulation) holders(node string) []scheduler.Holder {
	var out []scheduler.Holder
	for _, a := range w.held[node] {
		job := w.jobs[a.GetNamespace()+"/"+a.GetJob()]
		h := scheduler.HolderOf(a, job.GetPriority())
		g := job.GroupNamed(a.GetGroup())
		if h.Gang = gangOf(job, a.GetGroup()); h.Gang != "" {
			h.GangSize = 0
			for _, member := range job.GetGroups() {
				if job.GetGang() || member == g {
					h.GangSize += scheduler.GroupCount(member)
				}
			}
		}
		h.Bounded = scheduler.MaxUnavailable(g, 1<<20) < 1<<20
		h.Fixed = h.Bounded && scheduler.MaxUnavailable(g, 1<<20) == 0
		out = append(out, h)
	}
	return out
}

// budget returns how many running instances of a group may be preempted.
func (w *simulation) budget(key scheduler.GroupKey) int {
	g := w.jobs[key.Namespace+"/"+key.Job].GroupNamed(key.Group)
	count := scheduler.GroupCount(g)
	return max(0, scheduler.MaxUnavailable(g, count)-max(0, count-w.tallies[key].up))
}

// computeLoad computes the resulting load.
func (w *simulation) computeLoad() {
	a := w.answer
	for _, alloc := range w.Allocs {
		if !w.released[alloc.GetId()] && alloc.HoldsGrant() {
			a.allocs = append(a.allocs, alloc)
		}
	}
	index := map[string]uint32{}
	for i, p := range a.Placements {
		key := p.Namespace + "/" + p.Job + "/" + p.Group
		a.allocs = append(a.allocs, &berthv1.Alloc{Id: fmt.Sprintf("new-%06d", i), Namespace: p.Namespace, Job: p.Job, Group: p.Group,
			Index: index[key], NodeId: p.NodeID, NodeName: p.Node, Assignment: p.Assignment})
		index[key]++
	}
	a.nodes = w.nodes
	a.After = loadOf(w.nodes, a.allocs)
}
