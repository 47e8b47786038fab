package replay

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/workload/queuepolicy"
	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/fleet/usage"
	"github.com/berthd/berth/server/internal/history/recorder"
)

// timeline is what became of the units of a scenario.
type timeline struct {
	// attempts is by batch and unit.
	attempts [][][]attempt
	held     []holding
	// invalid counts the batches that do not compile.
	invalid int
}

func (s *scenario) newTimeline() *timeline {
	t := &timeline{attempts: make([][][]attempt, len(s.batches))}
	for i, b := range s.batches {
		t.attempts[i] = make([][]attempt, len(b.units))
	}
	return t
}

// recorded returns what really happened.
func (s *scenario) recorded(held []*allocation) *timeline {
	t := s.newTimeline()
	for i, b := range s.batches {
		for k, u := range b.units {
			t.attempts[i][k] = u.attempts
		}
	}
	for _, a := range held {
		t.held = append(t.held, a.holding)
	}
	return t
}

// simulate returns what the simulator makes of a scenario. past may be nil.
func (s *scenario) simulate(ctx context.Context, past *queuepolicy.PastUse) (*timeline, error) {
	t, cfg := s.newTimeline(), s.config()
	cfg.Past = past
	for i := range cfg.Jobs {
		if j := &cfg.Jobs[i]; len(j.Asks) == 0 {
			j.Count, j.Backlog, j.Instances = 0, 0, nil
			t.invalid++
		}
	}
	holdings := map[[2]int][]int{} // the indexes in t.held of each running instance or gang
	cfg.Stopped = func(stop simulator.Stop) {
		key := [2]int{stop.Job, stop.Instance}
		for _, i := range holdings[key] { // none after the first member of a gang
			all := t.attempts[stop.Job][stop.Instance]
			all[len(all)-1].end, all[len(all)-1].interrupted, t.held[i].end = stop.Time.UnixNano(), stop.Interrupted, stop.Time.UnixNano()
		}
		delete(holdings, key)
	}
	return t, simulator.Run(ctx, cfg, func(start simulator.Start) bool {
		key, now := [2]int{start.Job, start.Instance}, start.Time.UnixNano()
		for _, p := range start.Placements {
			totals := usage.TotalsOf(p.Assignment)
			size := amount{totals.GetCpuMilli(), totals.GetMemoryMib() + p.Assignment.OvercommittedMiB(), totals.GetGpuMilli()}
			holdings[key] = append(holdings[key], len(t.held))
			t.held = append(t.held, holding{size, s.batches[start.Job].run.project, recorder.HashNode(p.NodeID), now, never})
		}
		attempts := &t.attempts[start.Job][start.Instance]
		*attempts = append(*attempts, attempt{start: now, end: never})
		return true
	})
}

func (s *scenario) config() simulator.Config {
	fleet, nodes, jobs := scheduler.NewFleet(), s.nodeIDs(), plan.NewPastJobs()
	for _, n := range s.changes[0].Put.GetNodes() {
		// Work stays on a node that accepts no more. The first change restores what is removed here.
		open := inService(n)
		open.Taints, open.OperatorTaints = nil, nil
		_, _ = fleet.UpsertNode(open) // a node with an invalid inventory accepts nothing
	}
	for _, b := range s.batches {
		spec, group := b.spec, b.spec.GroupNamed(b.group)
		if b.size != (amount{}) {
			spec = sizedSpec(spec, b.group, b.size)
			group = spec.GetGroups()[0]
		}
		j := jobs.Add(b.run.view, spec, group, nodes[b.node])
		j.User, j.Submit, j.Instances, j.Checkpoints = b.run.user, time.Unix(0, b.submit), b.instances, group.GetCheckpoint() != nil
		j.Restarts, j.LostAfter = len(b.units) > 0 && b.units[0].replaces != nil && b.submit > s.since, s.patienceOf(b, j.LostAfter)
		j.After = slices.DeleteFunc(slices.Clone(b.after), func(i int) bool { return len(s.batches[i].units) == 0 })
		j.Count, j.Backlog, j.MaxParallel = b.maxParallel(), len(b.units)-b.maxParallel(), int(group.GetMaxParallel())
	}
	cfg := jobs.Config(fleet)
	cfg.Now, cfg.Until, cfg.Changes, cfg.FollowRecorded = timeOf(s.since), timeOf(s.until), s.changes, !s.otherNodes
	return cfg
}

// nodes yields every version of every node, oldest first.
func (s *scenario) nodes(yield func(*berthv1.Node) bool) {
	for _, c := range s.changes {
		for _, n := range c.Put.GetNodes() {
			if !yield(n) {
				return
			}
		}
	}
}

// nodeIDs maps the hashes of all nodes to their IDs.
func (s *scenario) nodeIDs() map[uint64]string {
	ids := map[uint64]string{}
	for n := range s.nodes {
		ids[recorder.HashNode(n.GetId())] = n.GetId()
	}
	return ids
}

// inService returns a copy of a node that is up and accepts work.
func inService(node *berthv1.Node) *berthv1.Node {
	n := recorder.ShallowCopy(node)
	n.StatusTime = nil
	n.Status, n.Eligibility, n.Drain, n.Hold, n.Conditions = berthv1.Node_ready, berthv1.Node_eligible, nil, nil, nil
	return n
}

// sizedSpec returns a job whose only group requests an amount, with the driver and constraints of the named one.
func sizedSpec(job *berthv1.Job, name string, size amount) *berthv1.Job {
	like := job.GroupNamed(name)
	if like == nil && len(job.GetGroups()) > 0 {
		like = job.GetGroups()[0]
	}
	task := &berthv1.Task{Name: "task", Resources: &berthv1.Resources{CpuMilli: uint32(size.cpuMilli), MemoryMib: size.memoryMiB}}
	for _, t := range like.GetTasks() {
		if task.Driver = t.GetDriver(); size.gpuMilli > 0 {
			task.Resources.Devices = append(task.Resources.Devices, t.GetResources().GetDevices()...)
		}
	}
	spec := proto.CloneOf(job)
	spec.Gang = false
	spec.Groups = []*berthv1.Group{{Name: name, Tasks: []*berthv1.Task{task}, Constraints: like.GetConstraints(), Tolerations: like.GetTolerations()}}
	return spec
}
