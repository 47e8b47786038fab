package replay

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/state"
)

// workload is what the records so far describe.
type workload struct {
	period
	// now never decreases.
	now int64

	settings *state.Store
	// view is the last one in which the resources or the scheduler's configuration changed.
	view *state.View
	// changes starts with all settings at since, once now has passed that.
	changes []simulator.Change

	projects map[project]bool
	// groups has each distinct group by its encoding. Most jobs repeat a few.
	groups map[string]*berthv1.Group
	// runs has the latest run of each job that is not dead.
	runs  map[jobKey]*run
	units []*unit
	// live has the allocations that hold resources now, by their hash, and held all that have done so.
	live map[uint64]*allocation
	held []*allocation

	// lastExit has the time of the last exit that each node reported.
	lastExit map[uint64]int64
	outages  outages
	// replaceable lists by node the allocations that are replaced as soon as it is down. Some may have ended.
	replaceable map[uint64][]*allocation

	jobs, bytes, bestEffort int
	warnings                []string
}

func (w *workload) tooLarge() bool {
	return w.jobs > maxJobs || len(w.units) > maxInstances || len(w.held) > 2*maxInstances || w.bytes > maxTraceBytes
}

// project tells namespaces of the same name apart.
type project struct{ name, id string }

type jobKey struct{ namespace, name string }

// run is a job from its submission until it is stopped or has finished.
type run struct {
	spec    *berthv1.Job // the latest
	project project
	user    string
	view    *state.View
	// submitted is when its first units joined the queue.
	submitted int64
	over      bool
	// after lists the runs of depends_on that had not finished at the submission.
	after []*run
	// slots has the latest unit of each instance.
	slots map[slot]*unit
}

// slot names an instance, or a gang with index 0. A system job has an instance for each node.
type slot struct {
	group string
	index uint32
	node  uint64
}

// unit is an instance or a gang, from its arrival in the queue until it exits or is stopped.
type unit struct {
	run *run
	slot
	spec *berthv1.Job // when it last started
	// submit is when it arrived. queued is set unless that is only known to be no later than its first start.
	submit int64
	queued bool
	// replaces is the instance of a service, on a node that is down, that it replaces, or nil.
	replaces *unit
	// end is when it finished, or was stopped or cancelled.
	end      int64
	finished bool
	// dropped is set if it never competed for capacity.
	dropped  bool
	attempts []attempt
	// allocs has the allocations of all attempts, of which running still hold resources.
	allocs  []*allocation
	running int
}

// attempt is a period in which a unit ran.
type attempt struct {
	start, end  int64
	interrupted bool
}

func (u *unit) waits() bool { return u != nil && u.end == never && u.running == 0 }

func newWorkload(p period) *workload {
	store := newSettingsStore()
	return &workload{
		period: p, settings: store, view: store.View(), lastExit: map[uint64]int64{}, outages: outages{}, replaceable: map[uint64][]*allocation{},
		projects: map[project]bool{}, groups: map[string]*berthv1.Group{}, runs: map[jobKey]*run{}, live: map[uint64]*allocation{},
	}
}

func (w *workload) apply(t int64, record *berthv1.SchedulingTrace) {
	w.advance(t)
	w.applySettings(record.GetPut(), record.GetDeleted())
	for _, s := range record.GetJobs() {
		w.applyJob(s, w.now)
	}
	for _, r := range record.GetReleases() {
		for _, hash := range r.GetAllocs() {
			w.release(hash, r.GetCause())
		}
	}
	for _, g := range record.GetGrants() {
		for i := range g.GetAllocs() {
			w.grant(g, i, w.now)
		}
	}
}

// applyJob follows a new version or status of a job. submitted is when its new instances joined the queue.
func (w *workload) applyJob(s *berthv1.SchedulingTrace_Submission, submitted int64) {
	spec := s.GetJob()
	key := jobKey{spec.GetNamespace(), spec.GetName()}
	r := w.runs[key]
	if spec.GetStatus() == berthv1.Job_dead {
		w.endRun(r, spec.GetStopped())
		delete(w.runs, key)
		return
	}
	if r == nil || r.over && !spec.GetStopped() {
		r = &run{project: project{key.namespace, spec.GetNamespaceId()}, user: s.GetUser().GetId(), submitted: submitted, slots: map[slot]*unit{}}
		for _, d := range spec.GetDependsOn() {
			if other := w.runs[jobKey{key.namespace, d.GetJob()}]; other != nil {
				r.after = append(r.after, other)
			}
		}
		w.runs[key], w.projects[r.project] = r, true
		w.jobs++
	}
	w.shareGroups(spec)
	deferred := spec.GetHeld() || r.spec != nil && !proto.Equal(r.spec.GetBeginTime(), spec.GetBeginTime())
	if r.spec, r.view = spec, w.view; spec.GetStopped() {
		w.endRun(r, true)
		return
	}
	w.trim(r, deferred)
	if !spec.GetHeld() && !perNode(spec) {
		w.fill(r, max(submitted, spec.GetBeginTime().AsTime().UnixNano()))
	}
}

func (w *workload) shareGroups(spec *berthv1.Job) {
	for i, g := range spec.GetGroups() {
		encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(g) // it has just been decoded
		if w.groups[string(encoded)] == nil {
			w.groups[string(encoded)] = g
		}
		spec.Groups[i] = w.groups[string(encoded)]
	}
}

// endRun cancels the waiting units of a run, which may be nil. Unless the job was stopped, those that never started
// did not wait for capacity: a dependency has failed, for example.
func (w *workload) endRun(r *run, stopped bool) {
	if r == nil || r.over {
		return
	}
	for _, u := range r.slots {
		if u.waits() {
			u.end, u.dropped = w.now, !stopped && len(u.attempts) == 0
		}
	}
	r.over, r.slots = true, nil
}

// wanted returns the number of a group's units: its instances, or 1 for the first group of a gang.
func wanted(spec *berthv1.Job, g *berthv1.Group) uint32 {
	switch {
	case g == nil || g.GetBestEffort() || spec.GangOf(g)[0] != g:
		return 0
	case spec.IsGang(g):
		return uint32(min(1, scheduler.GroupCount(g)))
	}
	return uint32(scheduler.GroupCount(g))
}

// trim cancels the waiting units that a job no longer asks for. If it is deferred, they join the queue again later.
func (w *workload) trim(r *run, deferred bool) {
	for key, u := range r.slots {
		unwanted := key.index >= wanted(r.spec, r.spec.GroupNamed(key.group))
		if u.waits() && (unwanted || deferred && len(u.attempts) == 0) {
			u.end, u.dropped = w.now, !unwanted
			delete(r.slots, key)
		}
	}
}

// fill adds the units that a job asks for and does not have, and cancels those of a Slurm array's cancelled elements.
func (w *workload) fill(r *run, submit int64) {
	for _, g := range r.spec.GetGroups() {
		n := wanted(r.spec, g)
		for i := uint32(0); i < n && !w.tooLarge(); i++ {
			if key := (slot{group: g.GetName(), index: i}); r.slots[key] == nil {
				w.addUnit(r, key, submit).queued = true
			}
		}
		for _, i := range r.spec.GetSlurm().GetCancelled() {
			if u := r.slots[slot{group: g.GetName(), index: i}]; u.waits() {
				u.end = w.now
			}
		}
	}
}

func (w *workload) addUnit(r *run, key slot, submit int64) *unit {
	u := &unit{run: r, slot: key, spec: r.spec, submit: submit, end: never}
	if w.units = append(w.units, u); !r.over {
		r.slots[key] = u
	}
	return u
}

// slotOf returns the slot of an allocation.
func slotOf(spec *berthv1.Job, group string, index uint32, node uint64) slot {
	switch g := spec.GroupNamed(group); {
	case perNode(spec):
		return slot{group: group, node: node}
	case spec.IsGang(g):
		return slot{group: spec.GangOf(g)[0].GetName()}
	}
	return slot{group: group, index: index}
}

func endless(spec *berthv1.Job) bool {
	return spec.GetType() == berthv1.Job_service || spec.GetType() == berthv1.Job_system
}

func perNode(spec *berthv1.Job) bool {
	return spec.GetType() == berthv1.Job_system || spec.GetType() == berthv1.Job_sysbatch
}
