package plan

import (
	"fmt"
	"maps"
	"slices"

	"github.com/berthd/berth/internal/workload/runtimes"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// plannedJob is a version that has not been submitted, with the instances that each group asks for.
type plannedJob struct {
	spec   *berthv1.Job
	wanted map[string]int
}

// addWaiting adds the jobs that wait for capacity or for their begin time, and then the planned ones.
// A held job never starts.
func (m *model) addWaiting(planned []plannedJob) {
	seqs := map[jobKey]uint64{}
	for _, w := range m.waiting {
		key := w.asks[0].Group.Key
		spec := m.view.Job(key.Namespace, key.Job)
		if seqs[keyOf(spec)] = w.seq; spec != nil && !spec.GetHeld() && !m.beginsLater(spec) && !replaces(planned, spec) {
			m.add(spec, w)
		}
	}
	for spec := range m.view.Jobs("", "") {
		if mayStart(spec) && m.beginsLater(spec) && len(unfinishedDependencies(m.view, spec)) == 0 && !replaces(planned, spec) {
			m.addFromSpec(spec, 0, firstInstances)
		}
	}
	for _, p := range planned {
		m.addFromSpec(p.spec, seqs[keyOf(p.spec)], func(g *berthv1.Group) int { return p.wanted[g.GetName()] })
	}
}

func replaces(planned []plannedJob, spec *berthv1.Job) bool {
	return slices.ContainsFunc(planned, func(p plannedJob) bool { return keyOf(p.spec) == keyOf(spec) })
}

// mayStart reports whether a job has not started, and needs no command to do so.
func mayStart(spec *berthv1.Job) bool {
	return spec.GetStatus() == berthv1.Job_pending && !spec.GetStopped() && !spec.GetHeld()
}

func (m *model) beginsLater(spec *berthv1.Job) bool {
	return spec.GetBeginTime() != nil && spec.GetBeginTime().AsTime().After(m.now)
}

// firstInstances returns how many instances a group of a new job asks for.
func firstInstances(g *berthv1.Group) int {
	switch {
	case len(g.GetGroupDependencies()) > 0:
		return 0
	case g.GetMaxParallel() > 0:
		return min(scheduler.GroupCount(g), int(g.GetMaxParallel()))
	}
	return scheduler.GroupCount(g)
}

// addFromSpec adds a job that is not in the queue. wanted returns the instances of a group.
func (m *model) addFromSpec(spec *berthv1.Job, seq uint64, wanted func(*berthv1.Group) int) {
	for _, g := range spec.GetGroups() {
		if wanted(g) == 0 {
			continue
		}
		w := m.asksOf(spec, g)
		if w.count, w.seq = wanted(g), seq; spec.GetGang() || g.GetGang() {
			w.count = 1
		}
		if len(w.asks) > 0 {
			m.add(spec, w)
		}
		if spec.GetGang() {
			return
		}
	}
}

// asksOf returns the asks of a group's gang, or else of one instance. It returns none if a group
// does not compile.
func (m *model) asksOf(spec *berthv1.Job, group *berthv1.Group) (w waitingAsks) {
	groups := []*berthv1.Group{group}
	if spec.GetGang() {
		groups = spec.GetGroups()
	}
	var sets []*askSet
	for _, g := range groups {
		compiled, err := compileGroup(m.view, spec, g, spec.GetGang() || g.GetGang())
		if err != nil {
			return waitingAsks{}
		}
		set := &askSet{group: compiled, asks: []reconcile.Ask{{Group: g}}, remaining: scheduler.GroupCount(g)}
		sets, w.private = append(sets, set), w.private || len(groups) > 1 || dependsOnJob(spec, set)
	}
	w.asks, _ = minimalAsks(sets)
	return w
}

// add adds a job's asks, which may be missing, and returns their index.
func (m *model) add(spec *berthv1.Job, w waitingAsks) int {
	limit, i := spec.GetMaxRunTime().AsDuration(), len(m.specs)
	j := simulator.Job{
		Namespace: spec.GetNamespace(), User: m.userOf(spec), Priority: spec.GetPriority(), Seq: w.seq, Asks: w.asks, Count: w.count,
		MaxRunTime: limit, RunTime: limit, Endless: endless(spec),
	}
	if m.beginsLater(spec) {
		j.Submit = spec.GetBeginTime().AsTime()
	}
	for _, ask := range w.asks {
		m.index[ask.Group.Key] = i
		j.Shape += fmt.Sprint(ask.Count, ask.Penalised, shapeID(&askSet{group: ask.Group}, w.private))
		j.Partition = fmt.Sprint(spec.GetNodePool(), "/", spec.GetReservation(), slices.Sorted(maps.Keys(ask.Group.LeastUse().DevicesMilli)))
		j.Preempts = m.limits.preempts(m.view, spec) && !ask.Group.BestEffort()
	}
	if w.private {
		j.Shape = ""
	}
	if len(w.asks) > 0 && w.asks[0].Group.LocalityWait() > 0 {
		j.Relaxed, j.RelaxAfter = withoutLocality(spec, w.asks), w.asks[0].Group.LocalityWait()
	}
	if !w.since.IsZero() {
		j.Waited = m.now.Sub(w.since)
	}
	if j.Preempts && w.count > 0 {
		m.preemptor = max(m.preemptor, j.Priority)
	}
	m.config.Jobs, m.specs = append(m.config.Jobs, j), append(m.specs, spec)
	return i
}

// withoutLocality returns a copy of a job's asks that requires no locality, or nil if they have none.
func withoutLocality(spec *berthv1.Job, asks []*scheduler.Ask) (relaxed []*scheduler.Ask) {
	for _, ask := range asks {
		if spec.LocalityOf(spec.GroupNamed(ask.Group.Key.Group)) == nil && ask.Group.LocalityWait() == 0 {
			return nil
		}
		relaxed = append(relaxed, &scheduler.Ask{Group: ask.Group.Relaxed(), Count: ask.Count, Penalised: ask.Penalised, Silent: true})
	}
	return relaxed
}

// addRunning adds the allocations that hold their grants, and what follows from the finished ones.
func (m *model) addRunning() {
	occupancy := newOccupancy(m.currentView)
	occupancy.stopping, m.config.Disruptions = m.stopping, occupancy.budget
	inFlight := map[jobKey][]*berthv1.Alloc{}
	for i := range m.pending {
		inFlight[m.pending[i].job] = append(inFlight[m.pending[i].job], m.pending[i].alloc())
	}
	for spec := range m.view.Jobs("", "") {
		permanent := simulator.Holding{Namespace: spec.GetNamespace(), User: m.userOf(spec)}
		fixed := endless(spec) && !m.preemptible(spec)
		for row := range m.view.AllocRowsByJob(spec.GetNamespace(), spec.GetName()) {
			switch {
			case !row.HoldsGrant():
			case fixed && row.Wanted():
				permanent.Use.Add(scheduler.UseOf(row.Assignment())) // there may be a million, so they are not decoded
			default:
				m.addHolder(spec, occupancy.holder(row.Alloc()))
			}
		}
		for _, a := range inFlight[keyOf(spec)] {
			h := occupancy.holder(a)
			if limit := spec.GetMaxRunTime().AsDuration(); limit > 0 {
				h.Deadline = m.now.Add(limit)
			}
			m.addHolder(spec, h)
		}
		if permanent.Use.Allocs > 0 {
			m.config.Permanent = append(m.config.Permanent, permanent)
		}
		if spec.GetType() == berthv1.Job_batch && !runtimes.RunsOnce(spec) {
			m.addInstances(spec, inFlight[keyOf(spec)])
		}
	}
}

// preemptible reports whether a waiting job may ever preempt the allocations of a job.
func (m *model) preemptible(spec *berthv1.Job) bool {
	return m.preemptor > 0 && (spec.GetPriority() < m.preemptor || m.view.Namespace(spec.GetNamespace()).GetBorrow() || slices.ContainsFunc(spec.GetGroups(), yields))
}

func (m *model) addHolder(spec *berthv1.Job, h scheduler.Holder) {
	key := scheduler.GroupKey{Namespace: spec.GetNamespace(), Job: spec.GetName(), Group: h.Alloc.GetGroup()}
	i, ok := m.index[key]
	if !ok {
		// The asks are needed only if the group can return to the queue.
		var w waitingAsks
		if g := spec.GroupNamed(key.Group); g != nil && !perNode(spec) && !spec.GetStopped() && !spec.GetHeld() && (g.GetMaxParallel() > 0 || m.preemptible(spec)) {
			w = m.asksOf(spec, g)
		}
		i = m.add(spec, w)
		m.index[key] = i
	}
	r := simulator.Running{Holder: h, Job: i, Exit: h.Deadline}
	if h.Ending {
		r.Exit = m.now
	}
	m.config.Running = append(m.config.Running, r)
}

// addInstances adds the run times of a batch job's completed instances, which the history does not
// record, and the instances that max_parallel withholds.
func (m *model) addInstances(spec *berthv1.Job, inFlight []*berthv1.Alloc) {
	kind, sampled := m.kindOf(spec), 0
	for row := range m.view.AllocRowsByJob(spec.GetNamespace(), spec.GetName()) {
		if row.Status() == berthv1.Alloc_complete && row.Wanted() && sampled < runtimes.Recent {
			sampled++
			m.samples = append(m.samples, runtimes.Sample{Kind: kind, RunTime: row.ModifyTime().Sub(row.Alloc().GetCreateTime().AsTime())})
		}
	}
	for _, g := range spec.GetGroups() {
		if i, ok := m.index[scheduler.GroupKey{Namespace: spec.GetNamespace(), Job: spec.GetName(), Group: g.GetName()}]; ok && g.GetMaxParallel() > 0 {
			begun, _ := begunInstances(m.view, spec, g.GetName())
			for _, a := range inFlight {
				if a.GetGroup() == g.GetName() {
					begun[a.GetIndex()] = true
				}
			}
			j := &m.config.Jobs[i]
			j.MaxParallel = int(g.GetMaxParallel())
			j.Backlog = max(0, scheduler.GroupCount(g)-len(begun)-j.Count)
		}
	}
}
