package plan

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan/internal/reconcile"
)

// restarter turns allocations that lose their nodes into requests for their successors. The loop
// earmarks capacity with it, and a Check predicts the same.
type restarter struct {
	state *overlay
	fleet *scheduler.Fleet
	now   time.Time
	// turn is nil unless there is a mass outage.
	turn     func(nodeID string) reconcile.Turn
	preempts func(*berthv1.Job) bool
	// visit is called before any work for a job. It reports whether the job gets successors.
	visit func(*berthv1.Job) bool

	// compiled caches compiled groups, and local whether a storage pool is local.
	compiled map[jobKey]*job
	local    map[string]bool
	// created counts the simulated allocations.
	created uint64
}

func newRestarter(state *overlay, fleet *scheduler.Fleet, now time.Time) *restarter {
	return &restarter{
		state: state, fleet: fleet, now: now, visit: func(*berthv1.Job) bool { return true }, compiled: map[jobKey]*job{}, local: map[string]bool{},
	}
}

// displaced is a job's allocations that need successors.
type displaced struct {
	spec   *berthv1.Job
	allocs []*berthv1.Alloc
	// largest is the use of the allocation with the most memory.
	largest scheduler.Use
}

// kind ranks services ahead of batch jobs.
func (d *displaced) kind() int {
	if endless(d.spec) {
		return 0
	}
	return 1
}

// inRestartOrder groups allocations by job. Higher priority comes first, whatever the namespaces' shares,
// because all of the work was running. Within a priority, services precede batch jobs, and instances
// with devices and large ones precede those that fit in more places.
func (r *restarter) inRestartOrder(allocs []*berthv1.Alloc) (jobs []*displaced) {
	byKey := map[jobKey]*displaced{}
	for _, a := range slices.SortedFunc(slices.Values(allocs), compareInstances) {
		d := byKey[jobOfAlloc(a)]
		if d == nil {
			d = &displaced{spec: r.state.Job(a.GetNamespace(), a.GetJob())}
			if byKey[jobOfAlloc(a)] = d; d.spec != nil {
				jobs = append(jobs, d)
			}
		}
		d.allocs = append(d.allocs, a)
		if use := scheduler.UseOf(a.GetAssignment()); use.MemoryMiB >= d.largest.MemoryMiB {
			d.largest = use
		}
	}
	slices.SortFunc(jobs, func(a, b *displaced) int {
		return cmp.Or(cmp.Compare(b.spec.GetPriority(), a.spec.GetPriority()), cmp.Compare(a.kind(), b.kind()),
			cmp.Compare(len(b.largest.DevicesMilli), len(a.largest.DevicesMilli)),
			cmp.Compare(b.largest.MemoryMiB, a.largest.MemoryMiB), cmp.Compare(b.largest.CPUMilli, a.largest.CPUMilli),
			cmp.Compare(a.spec.GetNamespace(), b.spec.GetNamespace()), cmp.Compare(a.spec.GetName(), b.spec.GetName()))
	})
	return jobs
}

func (r *restarter) jobOf(spec *berthv1.Job) *job {
	j := r.compiled[keyOf(spec)]
	if j == nil {
		j = detachedJob(r.state.View, spec)
		r.compiled[keyOf(spec)] = j
	}
	return j
}

// successors returns the requests for a job's displaced allocations, and the instances that get no successor.
func (r *restarter) successors(d *displaced) ([]*simulator.Request, []simulator.Casualty) {
	in := input(r.state.View, r.fleet, r.jobOf(d.spec), d.spec, r.now)
	in.Allocs, in.Node, in.Turn = slices.Values(d.allocs), r.state.Node, r.turn
	var asked []reconcile.Successor
	var casualties []simulator.Casualty
	for _, s := range reconcile.Successors(in) {
		switch {
		case s.Cause == simulator.PerNode:
		case r.state.Node(s.Previous.GetNodeId()).Silent():
			r.checkLostVolumes(d.spec, &s)
		case s.Moves:
			r.checkDrainedVolumes(d.spec, &s)
		}
		if s.Cause == 0 && s.Asked > simulator.MaxWait {
			s.Cause, s.Detail = simulator.Policy, fmt.Sprintf("it waits %s for its node (on_disconnect)", s.Asked.Round(time.Second))
		}
		if s.Cause == 0 {
			asked = append(asked, s)
			continue
		}
		casualties = append(casualties, simulator.Casualty{
			Alloc: s.Previous, Cause: s.Cause, Detail: s.Detail, Priority: d.spec.GetPriority(),
			Expected: s.Cause != simulator.PerNode && expected(d.spec, s.Group, s.Index, s.Previous.Dormant()),
		})
	}
	requests, invalid := r.requests(d.spec, asked)
	return requests, append(casualties, invalid...)
}

// expected reports whether an instance's loss ends the guarantee that the cluster survives a failure.
func expected(spec *berthv1.Job, g *berthv1.Group, index uint32, off bool) bool {
	return endless(spec) && !g.GetBestEffort() && !off && (perNode(spec) || index < g.DeclaredCount())
}
